//! The URL parameters that make a connection durable.
//!
//! Any other text after `memory:` is the store's name, even if it looks like a parameter.

use coordinator_backend_kit::__private::Query;

/// Returns whether a URL asks for durable messages, as a Postgres or Redis URL would.
pub fn is_durable(url: &str) -> bool {
    // A Postgres connection string separates its parameters with spaces.
    let mut query = Query::parse(&url.replace(['?', ' '], "&"));
    matches!(query.take("durable"), Ok(Some(true)))
        || matches!(query.take::<String>("spill"), Ok(Some(spill)) if spill == "always")
}

/// Returns the name of the store at a `memory:` URL, or `None` for any other URL.
pub fn store_name(url: &str) -> Option<String> {
    let text = url.strip_prefix("memory:")?;
    let Some((name, query)) = text.split_once('?') else {
        return Some(text.to_owned());
    };
    if !is_durable(url) {
        return Some(text.to_owned());
    }
    // An application may append `?spill=always` to a URL that already has a query.
    let mut query = Query::parse(&query.replace('?', "&"));
    query.take_if(|name| matches!(name, "durable" | "spill" | "retention"));
    let rest = query.join("&");
    Some(if rest.is_empty() { name.to_owned() } else { format!("{name}?{rest}") })
}
