//! Reports on Pgpool-II, which gives each of our sessions its own server connection.

use coordinator_node::postgres::NetworkPath;

use crate::doctor::report::Report;

pub(super) fn examine(report: &mut Report, version: &str, path: NetworkPath) {
    report
        .note("pooler", format!("Pgpool-II {version}"))
        .means("Coordinator keeps its statements on the primary and out of the query cache.");
    if path == NetworkPath::Direct {
        report
            .warning("pooler", "the URL sets direct=true behind Pgpool-II")
            .means(
                "Pgpool-II closes connections when it restarts or detaches a server. That looks \
                 like a crash, so two processes can hold the same lease.",
            )
            .fix("remove `direct=true`, or connect directly to the server");
    }
}
