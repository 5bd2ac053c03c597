//! Reads `table.txt`.

/// The stores, in the order of their columns.
pub(super) const STORES: [&str; 4] = ["postgres", "mysql", "redis", "kubernetes"];

#[derive(Debug)]
pub(super) struct Case {
    pub(super) server: &'static str,
    /// `default`, or a mode in libpq's spelling.
    pub(super) mode: &'static str,
    pub(super) settings: Vec<(&'static str, &'static str)>,
    /// The native client's verdict, and ours.
    pub(super) verdicts: Vec<&'static str>,
    pub(super) difference: &'static str,
}

impl Case {
    pub(super) fn get(&self, name: &str) -> Option<&'static str> {
        self.settings.iter().find(|it| it.0 == name).map(|it| it.1)
    }

    /// Returns the CA, certificate and key files that the case has, each after its prefix.
    pub(super) fn files(&self, prefixes: [&str; 3]) -> Vec<String> {
        let files = [("ca", "crt"), ("client", "crt"), ("client", "key")];
        let files = prefixes.into_iter().zip(files);
        files
            .filter_map(|(prefix, (name, kind))| {
                Some(format!("{prefix}{}.{kind}", self.get(name)?))
            })
            .collect()
    }
}

pub(super) fn cases(store: &str) -> Vec<Case> {
    let column = 2 + STORES.iter().position(|it| *it == store).unwrap();
    let lines = include_str!("table.txt").lines();
    let cases = lines.filter(|it| !it.starts_with('#')).map(|line| {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let mut client = cells[1].split(' ');
        Case {
            server: cells[0],
            mode: client.next().unwrap(),
            settings: client.map(|it| it.split_once('=').unwrap()).collect(),
            verdicts: cells[column].split('/').cycle().take(2).collect(),
            difference: cells[6],
        }
    });
    cases.filter(|it| it.verdicts[0] != ".").collect()
}
