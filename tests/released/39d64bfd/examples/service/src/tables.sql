create table if not exists payments (shard int not null, account bigint not null, cents int not null, booked timestamptz);
create index if not exists payments_due on payments (shard) where booked is null;
create table if not exists balances (account bigint primary key, cents bigint not null);
