//! The bus and logins on MySQL.

use coordinator_servers::MySql;

use crate::fixture::{READY, Store, WORKER};

#[test]
fn requests_and_messages_travel_over_the_bus() {
    let Some(store) = Store::mysql(READY) else {
        return;
    };
    let mut first = store.worker("--elect e --member first");
    let _second = store.exec("--elect e --member second", WORKER);
    let mut tail = store.start("bus tail prices");
    tail.after("listening");
    store.expect("bus publish prices 4711", 0, "");
    tail.after("4711");
    store.eventually("members", "second");
    store.expect("transfer e second", 0, "from first to second");
    store.expect("resign e", 0, "second resigned");
    store.expect("drain first", 0, "first drained");
    first.end();
}

#[test]
fn a_wrong_password_is_neither_retried_nor_shown() {
    let Some(server) = MySql::shared() else {
        return;
    };
    let store = Store::at(&server.url_as("stranger", "hunter2"), READY);
    for (command, part) in [
        ("doctor", "authentication failed"),
        ("migrate", "stranger"),
        ("members", "stranger"),
    ] {
        let text = store.expect(&format!("{command} --wait-for-store 10m"), 69, part);
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn a_read_only_user_can_inspect_but_other_commands_name_the_missing_privilege() {
    let Some(server) = MySql::shared() else {
        return;
    };
    let mut store = Store::at(&server.url(), READY);
    store.expect("migrate", 0, "ready");
    store.url = store.url.replace(&server.url(), &server.read_only_url());
    store.expect("locks", 0, "");
    for command in ["migrate", "exec --elect e -- true"] {
        store.expect(command, 69, "command denied");
    }
}
