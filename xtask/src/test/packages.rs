//! Reads each package's test settings from its manifest:
//!
//! ```toml
//! [package.metadata.tests]
//! tier = "slow"     # The quick tier neither compiles nor tests the package.
//! lane = "compute"  # Its tests run in virtual time, or use no clock.
//! ```

use std::path::Path;

use crate::error::Error;
use crate::manifest::{self, table};
use crate::process;

const SETTINGS: &str = "package.metadata.tests";

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Package {
    pub(super) name: String,
    pub(super) is_slow: bool,
    pub(super) is_cpu_bound: bool,
}

impl Package {
    /// Returns the workspace's members.
    pub(super) fn all() -> Result<Vec<Self>, Error> {
        let root = process::root();
        let workspace = manifest::read(&root)?;
        let lines = table(&workspace, "workspace").skip_while(|it| *it != "members = [");
        let members = lines.skip(1).take_while(|it| *it != "]");
        let directories = members.filter_map(|line| line.split('"').nth(1));
        directories.map(|it| Self::read(&root.join(it))).collect()
    }

    pub(super) fn read(directory: &Path) -> Result<Self, Error> {
        Self::parse(&manifest::read(directory)?).map_err(|line| {
            Error::Unexpected(format!(
                "unknown setting `{line}` in [{SETTINGS}] of {}; expected `tier = \"slow\"` or \
                 `lane = \"compute\"`",
                directory.display()
            ))
        })
    }

    /// Fails with the line that isn't a known setting.
    fn parse(manifest: &str) -> Result<Self, String> {
        let name = table(manifest, "package").find_map(|it| it.strip_prefix("name = "));
        let mut package =
            Self { name: name.unwrap_or_default().replace('"', ""), ..Self::default() };
        for line in table(manifest, SETTINGS) {
            match line {
                r#"tier = "slow""# => package.is_slow = true,
                r#"lane = "compute""# => package.is_cpu_bound = true,
                unknown => return Err(unknown.to_owned()),
            }
        }
        Ok(package)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_setting_is_an_error() {
        let parse =
            |line| Package::parse(&format!("[package]\nname = \"a\"\n[{SETTINGS}]\n{line}"));
        let package = parse("tier = \"slow\" # Why.").unwrap();
        assert_eq!((&*package.name, package.is_slow), ("a", true));
        assert!(!package.is_cpu_bound);
        assert_eq!(parse("tier = \"slo\""), Err("tier = \"slo\"".to_owned()));
    }
}
