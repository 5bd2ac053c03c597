//! Authentication failures at startup and while `serve` is running.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use coordinator_servers::{Redis, RedisProgram};

use crate::inspect::fixture::{Fleet, found};
use crate::inspect::live::Server;
use crate::postgres::{psql, start_postgres};

async fn every_command_exits_with_69(url: String) {
    let fleet = Fleet::at(url);
    for line in ["members", "serve --listen 0", "exec --lock a /bin/sh", "doctor"] {
        let text = fleet.assert_output(line, 69, "password").await;
        assert!(!text.contains("hunter2"), "{text}");
    }
    fleet.assert_output("doctor", 69, "The store is up, but authentication failed").await;
}

async fn reports_a_refused_login(server: &Server) {
    server.until("GET /state.json", r#""login_refused":true"#).await;
    server.until("GET /readyz", "login refused").await;
    server.until("GET /metrics", "login_refused{group=\"Shop/%*}\"} 1").await;
    server.until("GET /healthz", " 200 ").await;
}

async fn recovers(server: &Server) {
    server.until("GET /readyz", " 200 ").await;
    server.until("GET /state.json", r#""login_refused":false"#).await;
}

#[tokio::test]
async fn serve_picks_up_a_new_postgres_password_from_its_file() {
    let Some(postgres) = start_postgres(&[]) else {
        return;
    };
    let address = postgres.address();
    psql(&postgres, "create role app login superuser password 'first'");
    every_command_exits_with_69(format!("postgres://app:hunter2@{address}/postgres")).await;

    let mut fleet = Fleet::new();
    let file = fleet.home.path().join("passfile");
    let write = |password| fs::write(&file, format!("*:*:*:app:{password}\n")).unwrap();
    write("first");
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    fleet.url = format!("postgres://app@{address}/postgres?passfile={}", file.display());
    fleet.assert_output("migrate", 0, "created").await;
    let server = Server::start(&fleet).await;
    psql(
        &postgres,
        "alter role app password 'second';
        select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'",
    );
    reports_a_refused_login(&server).await;
    write("second");
    recovers(&server).await;
}

#[tokio::test]
async fn serve_outlives_a_refused_redis_login() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let redis = Redis::start(&program, &[]).unwrap();
    let ask = |command: &str| redis.ask(&command.split(' ').collect::<Vec<_>>()).unwrap();
    let url = format!("redis://app:hunter2@{}", redis.address());
    every_command_exits_with_69(url.clone()).await;

    ask("ACL SETUSER app on >hunter2 ~* &* +@all");
    let server = Server::start(&Fleet::at(url)).await;
    ask("ACL SETUSER app resetpass >other");
    ask("CLIENT KILL USER app");
    reports_a_refused_login(&server).await;
    ask("ACL SETUSER app >hunter2");
    recovers(&server).await;
}
