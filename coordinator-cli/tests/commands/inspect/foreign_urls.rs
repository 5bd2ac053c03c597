//! URLs that were written for another library, such as an application's `DATABASE_URL`.

use coordinator_servers::{Redis, RedisProgram};

use crate::inspect::fixture::{Fleet, found};
use crate::postgres::{psql, start_postgres};

/// Asserts that both the command and the library accept `url`.
async fn assert_accepted(url: String) {
    let fleet = Fleet::at(url);
    fleet.assert_output("migrate", 0, "").await;
    let locks = coordinator_node::connect(&fleet.url).await.unwrap().locks;
    assert_eq!(locks.unwrap().ttl_limit().as_secs(), 90, "{}", fleet.url);
    fleet.assert_output("store", 0, "max_ttl 90s").await;
}

async fn assert_rejected(url: String, reason: &str) {
    Fleet::at(url).assert_output("leaders", 69, reason).await;
}

#[tokio::test]
async fn postgres_accepts_the_urls_of_other_libraries() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let url = |scheme, query| {
        let address = server.url().replacen("postgres", scheme, 1);
        format!("{address}?max_ttl=90s&{query}")
    };
    for (scheme, query) in [
        ("postgresql+asyncpg", "ssl=prefer&prepared_statement_cache_size=0"),
        ("postgis", "conn_max_age=600&connect_timeout=30s"),
        ("postgresql", "connection_limit=1&pgbouncer=true&pool_timeout=0&socket_timeout=9"),
        ("postgres", "options[search_path]=a,%20b&options%5Bwork_mem%5D=4MB&ssl=false"),
    ] {
        assert_accepted(url(scheme, query)).await;
    }
    // The server has no TLS.
    for (scheme, query, reason) in [
        ("postgres", "connection_limt=1", "unknown parameter `connection_limt`"),
        ("postgresql+ssl", "", "unknown driver"),
        ("postgres", "options[no_such_setting]=1", "no_such_setting"),
        ("postgres", "ssl=require", "TLS"),
        ("postgres", "sslaccept=strict", "TLS"),
        ("postgres", "sslmode=require&ssl=false", "TLS"),
    ] {
        assert_rejected(url(scheme, query), reason).await;
    }
}

#[tokio::test]
async fn using_the_applications_schema_comes_with_a_warning() {
    const WARNING: &str = "application's schema";
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    psql(&server, "create schema app; create table app.users (); create schema own");
    for (schema, is_shared) in [("public", true), ("app", true), ("own", false)] {
        let fleet = Fleet::at(format!("{}?schema={schema}", server.url()));
        let output = fleet.assert_output("migrate", 0, "").await;
        assert_eq!(output.contains(WARNING), is_shared, "{schema}: {output}");
    }
    let separate = Fleet::at(server.url() + "?schema=public&schema=coordinator");
    separate.assert_output("migrate", 0, "`coordinator`").await;
}

/// Prisma's URL would otherwise start a second fleet beside the one in the default schema.
#[tokio::test]
async fn only_migrate_installs_into_a_schema_with_other_tables() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    psql(&server, "create table users ()");
    let fleet = Fleet::at(server.url() + "?schema=public&trust_empty_store=true");
    fleet
        .assert_outputs(&[
            ("exec --lock a -- true", 69, "append `&schema=coordinator`"),
            ("status", 69, "append `&schema=coordinator`"),
            ("doctor", 1, "has other tables"),
            ("migrate", 0, "created schema `public`"),
            ("exec --lock a -- true", 0, ""),
        ])
        .await;
}

#[tokio::test]
async fn redis_accepts_the_urls_of_other_libraries() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let server = Redis::start(&program, &[]).unwrap();
    let url = |query: &str| {
        let (address, password) = (server.address(), server.password());
        format!("redis://{address}?max_ttl=90s&{query}&username=default&password={password}")
    };
    assert_accepted(url(
        "socket_timeout=5&health_check_interval=30&ssl=false&connect_timeout=30s&migrate=false\
         &trust_empty_store=true",
    ))
    .await;
    assert_rejected(url("socket_timout=5"), "unknown parameter `socket_timout`").await;
    assert_rejected(url("ssl_cert_reqs=required"), "use `rediss`").await;
}

#[tokio::test]
async fn sqlite_accepts_the_urls_of_other_libraries() {
    let fleet = Fleet::new();
    let file = fleet.home.path().join("fleet.db");
    for (scheme, query) in [
        ("sqlite+aiosqlite:///", "timeout=20&check_same_thread=false"),
        ("sqlite3:", "pool=5&trust_empty_store=true"),
        ("sqlite://", "mode=rwc&connection_limit=1"),
    ] {
        assert_accepted(format!("{scheme}{}?max_ttl=90s&{query}", file.display())).await;
    }
    // For SQLAlchemy, three slashes start a relative path.
    let mut migrate = fleet.command("migrate --backend sqlite+pysqlite:///relative.db");
    let output = migrate.current_dir(&fleet.home).output().await.unwrap();
    assert!(fleet.home.path().join("relative.db").exists(), "{output:?}");
}
