//! Reads the current API from rustdoc's JSON output and the crate manifests.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::api::{Api, normalized, trait_path};
use crate::read;

/// Items to omit: compiler-dependent traits, and methods already implied by their `impl` line.
const NOISE: [&str; 13] = [
    "::Freeze for",
    "::UnsafeUnpin for",
    "::TrivialClone for",
    "::StructuralPartialEq for",
    " !core::",
    "::assert_fields_are_eq(",
    "::assert_receiver_is_total_eq(",
    "::clone(",
    "::cmp(",
    "::eq(",
    "::fmt(",
    "::hash<",
    "::partial_cmp(",
];

/// Returns the API of every `coordinator-*` library in the repository root.
pub(crate) fn api(root: &Path, documentation: &Path) -> Result<Api> {
    let mut api = Api::new();
    for entry in fs::read_dir(root).context("cannot list the workspace")? {
        let folder = entry?.path();
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with("coordinator-") || !folder.join("src/lib.rs").exists() {
            continue;
        }
        let json = documentation.join(format!("{}.json", name.replace('-', "_")));
        add_items(&mut api, &json).with_context(|| {
            let hint = "the version of `public-api` must match this toolchain";
            format!("cannot read {}: {hint}", json.display())
        })?;
        let manifest = read(&folder.join("Cargo.toml"))?;
        let features = features(&manifest).map(|feature| format!("feature {name}/{feature}"));
        api.extend(features);
    }
    Ok(api)
}

fn add_items(api: &mut Api, json: &Path) -> Result<()> {
    let items = public_api::Builder::from_rustdoc_json(json).omit_blanket_impls(true);
    let documentation: Value = serde_json::from_str(&read(json)?)?;
    for item in items.build()?.items() {
        let line = item.to_string();
        if let Some(path) = trait_path(&line) {
            let names = required(&documentation["index"], &item.id().0.to_string())?;
            let paths = names.iter().map(|name| format!("required {path}::{name}"));
            api.extend(paths);
        }
        if !NOISE.iter().any(|noise| line.contains(noise)) {
            api.insert(normalized(&line));
        }
    }
    Ok(())
}

/// Returns the names of the items that an implementation of the trait must define.
fn required<'a>(index: &'a Value, id: &str) -> Result<Vec<&'a str>> {
    let ids = index[id]["inner"]["trait"]["items"].as_array();
    let ids = ids.with_context(|| format!("item {id} is not a trait"))?;
    let items = ids.iter().map(|id| &index[id.to_string()]);
    let required = items.filter(|item| {
        let inner = &item["inner"];
        inner["function"]["has_body"] != true
            && inner["assoc_const"]["value"].is_null()
            && inner["assoc_type"]["type"].is_null()
    });
    required.map(|item| item["name"].as_str().context("a trait item has no name")).collect()
}

fn features(manifest: &str) -> impl Iterator<Item = &str> {
    let table = manifest.lines().skip_while(|line| *line != "[features]");
    let table = table.skip(1).take_while(|line| !line.starts_with('['));
    table.filter(|line| !line.starts_with('#')).filter_map(|line| Some(line.split_once(" = ")?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trait_items_without_a_default_are_required() {
        let index = serde_json::json!({
            "0": { "inner": { "trait": { "items": [1, 2, 3, 4, 5] } } },
            "1": { "name": "load", "inner": { "function": { "has_body": false } } },
            "2": { "name": "watch", "inner": { "function": { "has_body": true } } },
            "3": { "name": "Key", "inner": { "assoc_type": { "type": null } } },
            "4": { "name": "MIN", "inner": { "assoc_const": { "value": null } } },
            "5": { "name": "MAX", "inner": { "assoc_const": { "value": "1" } } },
        });
        assert_eq!(required(&index, "0").unwrap(), ["load", "Key", "MIN"]);
        assert!(required(&index, "1").is_err());
    }

    #[test]
    fn features_are_read_from_their_table_only() {
        let manifest = "name = 1\n[features]\n## a = b\ntls = []\n\n[dependencies]\nbytes = 1";
        assert_eq!(features(manifest).collect::<Vec<_>>(), ["tls"]);
    }
}
