//! Pins each dependency of the published libraries to the oldest version that they allow.

use std::collections::BTreeSet;
use std::path::Path;

use super::output;
use crate::error::Error;
use crate::packages::CRATES;
use crate::process::cargo;

/// The host whose manifest gets the pins.
pub(super) const HOST: &str = "minimum";

/// Returns lines for a `[dependencies]` table. The dependencies' own dependencies stay unpinned.
pub(super) fn pins(checkout: &Path) -> Result<String, Error> {
    let mut metadata = cargo(["metadata", "--no-deps", "--format-version=1"]);
    let pins = pins_in(&output(metadata.current_dir(checkout))?);
    if pins.is_empty() {
        let reason = "found no dependencies in the output of `cargo metadata`";
        return Err(Error::Unexpected(reason.to_owned()));
    }
    Ok(pins.into_iter().collect())
}

/// Both packages and their dependencies are JSON objects that start with a name.
fn pins_in(metadata: &str) -> BTreeSet<String> {
    let (mut pins, mut package) = (BTreeSet::new(), "");
    for object in metadata.split(r#"{"name":""#).skip(1) {
        let (name, fields) = object.split_once('"').unwrap_or_default();
        if fields.starts_with(r#","version":"#) {
            package = name;
        } else if CRATES.contains(&package)
            && fields.starts_with(r#","source":"registry"#)
            && let Some((_, rest)) = fields.split_once(r#""req":""#)
            && let Some((requirement, rest)) = rest.split_once('"')
            && !rest.starts_with(r#","kind":"dev""#)
        {
            let version = oldest(requirement);
            let key = renamed(rest).unwrap_or(name);
            let fields = format!(r#"package = "{name}", version = "={version}""#);
            pins.insert(format!("{key} = {{ {fields}, default-features = false }}\n"));
        }
    }
    pins
}

/// Returns a dependency's name in the manifest, if that differs from its package's.
fn renamed(fields: &str) -> Option<&str> {
    let (_, value) = fields.split_once(r#""rename":"#)?;
    Some(value.strip_prefix('"')?.split_once('"')?.0)
}

fn oldest(requirement: &str) -> String {
    let bound = requirement.split(',').next().unwrap_or_default();
    let numbers = bound.trim_start_matches(['^', '>', '=', '~']).split('.');
    let numbers: Vec<_> = numbers.chain(["0", "0"]).take(3).collect();
    numbers.join(".")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process;

    #[test]
    fn a_requirement_is_pinned_to_its_lower_bound() {
        let found = ["^1", "^1.47", "^0.7.16", ">=0.28, <0.45"].map(oldest);
        assert_eq!(found, ["1.0.0", "1.47.0", "0.7.16", "0.28.0"]);
    }

    #[test]
    fn only_the_libraries_own_dependencies_are_pinned() {
        let pins = pins(&process::root()).unwrap();
        let has = |name| pins.lines().any(|it| it.split(' ').next() == Some(name));
        assert!(["kube", "rusqlite", "tokio"].into_iter().all(has), "{pins}");
        assert!(has("metrics") && has("metrics-025"), "{pins}");
        assert!(!["clap", "coordinator-core", "proptest"].into_iter().any(has));
    }
}
