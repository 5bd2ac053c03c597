-- The table guide's tables. Once every event has been applied, each account has 500 cents.
drop table if exists events, balances;
create table balances (account integer primary key, cents bigint not null);
create table events (id bigserial primary key, account integer not null, cents bigint not null);

insert into balances select generate_series(0, 3), 0;
insert into events (account, cents) select n % 4, 2 from generate_series(1, 1000) as n;
