//! An application user whose privileges can be revoked while it is connected.

use std::process::Command;

use anyhow::{Context as _, Result, bail};
use coordinator_servers::{MySql, find_program};

use super::Store;
use super::server::{Server, mysql_login, output_of, psql};

impl Store {
    /// Creates the user `app` on an initialized store, and returns its URL.
    pub fn create_user(&self) -> Result<String> {
        let url = self.url()?;
        let url = match &self.server {
            Server::Postgres(server, _) => {
                let sql = format!(
                    "create role app login password '{}';
                    grant all on all tables in schema coordinator to app;
                    grant all on all sequences in schema coordinator to app;
                    grant all on all functions in schema coordinator to app",
                    server.password()
                );
                psql(server, &sql)?;
                url.replacen("//postgres:", "//app:", 1)
            }
            Server::Redis(server, _) => {
                let password = format!(">{}", server.password());
                server.ask(&["ACL", "SETUSER", "app", "on", &password, "~*", "&*"])?;
                url.replacen("//:", "//app:", 1)
            }
            Server::MySql(server) => {
                let password = mysql_login(server)?.0;
                mysql(server, &format!("CREATE USER app IDENTIFIED BY '{password}'"))?;
                url.replacen("//admin:", "//app:", 1)
            }
            Server::Kubernetes(_) | Server::Etcd(_) => bail!("this store has no such user"),
        };
        self.allow_user(true)?;
        Ok(url)
    }

    /// Grants or revokes a privilege that `app` needs for every lease.
    pub fn allow_user(&self, is_allowed: bool) -> Result<()> {
        let (verb, to) = if is_allowed { ("GRANT", "TO") } else { ("REVOKE", "FROM") };
        match &self.server {
            Server::Postgres(server, _) => {
                let sql = format!("{verb} USAGE ON SCHEMA coordinator {to} app");
                psql(server, &sql)?;
            }
            Server::Redis(server, _) => {
                let rule = if is_allowed { "+@all" } else { "-@scripting" };
                server.ask(&["ACL", "SETUSER", "app", rule])?;
            }
            Server::MySql(server) => {
                // Unlike a database's privileges, a table's apply to open connections.
                let change = |table| format!("{verb} ALL ON app.{table} {to} app;");
                let tables = mysql(server, "SHOW TABLES FROM app")?;
                mysql(server, &tables.lines().map(change).collect::<Vec<_>>().concat())?;
            }
            Server::Kubernetes(_) | Server::Etcd(_) => bail!("this store has no such user"),
        }
        Ok(())
    }
}

fn mysql(server: &MySql, sql: &str) -> Result<String> {
    let client = find_program("mariadb", &[]).or_else(|| find_program("mysql", &[]));
    let mut command = Command::new(client.context("cannot find `mariadb` or `mysql`")?);
    let (password, port) = mysql_login(server)?;
    command.env("MYSQL_PWD", password);
    command.args(["--no-defaults", "-NB", "-h", "127.0.0.1", "-u", "admin"]);
    output_of(command.args([&format!("--port={port}"), "-e", sql]))
}
