//! The futures that were `Send` in this release, although their signatures don't say so.
//! This file is only compiled.

use coordinator_backend_kit as kit;
use coordinator_conformance as conformance;
use coordinator_memory as memory;
use coordinator_node as node;
use coordinator_postgres as postgres;
use coordinator_redis as redis;
use coordinator_sqlite as sqlite;

fn send(_: impl Future + Send) {}

fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

async fn work() -> node::WorkResult {
    Ok(())
}

pub fn futures_are_send(store: impl kit::RecordStore) {
    send(kit::Dial::<u64, kit::StoreError>::run(any(), || async {
        Ok(0)
    }));
    send(kit::DialOnce::<u64, kit::StoreError>::get(
        any(),
        || async { Ok(0) },
    ));
    send(kit::NotificationWaiter::notified(any()));
    send(kit::Outage::pause(any()));
    send(kit::RecordBackend::connect(any(), store));
    send(kit::SubscriberQueue::<()>::arrived(any()));
    send(kit::lenient_timeout(any(), work()));
    send(conformance::proxy::Proxy::accept(any()));
    send(conformance::proxy::Proxy::before(any()));
    send(conformance::proxy::Proxy::close_all(any()));
    send(conformance::proxy::Proxy::close_client_side(any()));
    send(conformance::proxy::Proxy::close_server_side(any()));
    send(conformance::proxy::Proxy::cut(any()));
    send(conformance::proxy::Proxy::refuse(any()));
    send(conformance::proxy::Proxy::reset_all(any()));
    send(memory::Link::run(any(), work()));
    send(node::DenseShard::run(any(), work()));
    send(node::DenseShard::tick(any(), any()));
    send(node::DenseShard::until_drain(any(), work()));
    send(node::Election::campaign(any()));
    send(node::Election::run(any(), |_| work()));
    send(node::Election::transfer_to(any(), any()));
    send(node::Leadership::resign(any()));
    send(node::Leadership::run(any(), work()));
    send(node::Leadership::tick(any(), any()));
    send(node::Leadership::until_drain(any(), work()));
    send(node::LeaseView::run(any(), work()));
    send(node::LeaseView::until_drain(any(), work()));
    send(node::Lock::acquire(any()));
    send(node::Lock::run(any(), |_| work()));
    send(node::Lock::try_acquire(any()));
    send(node::LockGuard::release(any()));
    send(node::LockGuard::run(any(), work()));
    send(node::LockGuard::tick(any(), any()));
    send(node::LockGuard::until_drain(any(), work()));
    send(node::Members::changed(any()));
    send(node::Node::run_dense(
        any(),
        any::<node::ShardConfig>(),
        |_| work(),
    ));
    send(node::Node::run_shards(
        any(),
        any::<node::ShardConfig>(),
        |_| work(),
    ));
    send(node::Node::shards(any(), any::<node::ShardConfig>()));
    send(node::Node::shutdown(any()));
    send(node::NodeBuilder::operator(any()));
    send(node::NodeBuilder::start(any()));
    send(node::Observer::changed(any()));
    send(node::Observer::leader(any()));
    send(node::Operator::ask_to_drain(any(), any()));
    send(node::Operator::ask_to_hand_over(any(), any(), any()));
    send(node::Operator::ask_to_resign(any(), any(), any()));
    send(node::Operator::history(any()));
    send(node::OwnedShard::load::<u64>(any()));
    send(node::OwnedShard::run(any(), work()));
    send(node::OwnedShard::tick(any(), any()));
    send(node::OwnedShard::until_drain(any(), work()));
    send(node::Router::changed(any()));
    send(node::Schedule::run(any(), |_| work()));
    send(node::ScheduleState::read(any(), any(), any()));
    send(node::Sharding::run(any(), |_| work()));
    send(node::Sharding::run_dense(any(), |_| work()));
    send(node::Shards::next(any()));
    send(node::Subscription::<String>::next(any()));
    send(node::connect(any()));
    send(node::signal::terminate());
    send(postgres::Outbox::publish(
        any(),
        any::<&mut sqlx::PgTransaction<'_>>(),
        any(),
        any::<&String>(),
    ));
    send(postgres::PostgresBackend::connect(any::<
        postgres::PostgresConfig,
    >()));
    send(postgres::Probe::connect(any()));
    send(postgres::Probe::guarantees(any()));
    send(postgres::Probe::handshake(any()));
    send(postgres::Probe::query(any(), any()));
    send(postgres::Probe::schema_version(any()));
    send(redis::FencedWrites::apply(any()));
    send(redis::Probe::check_server(any()));
    send(redis::Probe::check_writes(any(), any()));
    send(redis::Probe::connect(any()));
    send(redis::Probe::handshake(any(), any()));
    send(redis::Probe::members(any(), any()));
    send(redis::Probe::query(any(), any()));
    send(redis::RedisBackend::connect(any::<redis::RedisConfig>()));
    send(redis::RedisBackend::connect_with(
        any(),
        any::<redis::RedisConfig>(),
    ));
    send(sqlite::SqliteConfig::connect(any()));
}
