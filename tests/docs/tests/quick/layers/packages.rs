//! Checks that the files of the Python and Node packages have no import cycles. Type-only imports
//! and imports inside functions count too. The parsers rely on the formatting of ruff and Prettier.

use std::collections::BTreeMap;
use std::{fs, io};

use coordinator_docs::tree::{self, root};

use super::{Imports, find_cycles};

/// The code of each file, by its relative path.
type Sources = BTreeMap<String, String>;

fn read(directory: &str, extension: &str) -> io::Result<Sources> {
    let (directory, mut sources) = (root().join(directory), Sources::new());
    for file in tree::files(&directory, &[extension])? {
        let code = fs::read_to_string(directory.join(&file))?;
        sources.insert(file, code);
    }
    Ok(sources)
}

/// Treats every string such as `'./lease.js'` as an import, which covers each syntax.
fn node_imports(sources: &Sources) -> Imports {
    let mut imports = Imports::new();
    for (file, code) in sources {
        let relative = code.split('\'').filter(|text| text.starts_with('.'));
        for module in relative.filter_map(|text| text.strip_suffix(".js")) {
            let target = normalize(&format!("{file}/../{module}.ts"));
            imports.entry(file.clone()).or_default().insert(target);
        }
    }
    imports
}

fn python_imports(sources: &Sources) -> Imports {
    let mut imports = Imports::new();
    for (file, code) in sources {
        for name in imported_names(code) {
            // A package imports from itself to call its own `__getattr__`.
            if let Some(target) = defining_file(sources, file, &name)
                && target != *file
            {
                imports.entry(file.clone()).or_default().insert(target);
            }
        }
    }
    imports
}

/// Returns the dotted names that Python code imports, such as `..a.b` for `from ..a import b`.
fn imported_names(code: &str) -> Vec<String> {
    let (mut found, mut lines) = (Vec::new(), code.lines().map(str::trim));
    while let Some(line) = lines.next() {
        let (prefix, names) = match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["import", module, ..] => (String::new(), module),
            ["from", module, "import", names] if module.ends_with('.') => {
                (module.to_owned(), names)
            }
            ["from", module, "import", names] => (format!("{module}."), names),
            _ => continue,
        };
        let names: Vec<_> = if names.starts_with('(') {
            lines.by_ref().take_while(|it| !it.starts_with(')')).collect()
        } else {
            names.split(", ").collect()
        };
        let names = names.iter().filter_map(|it| it.split([' ', ',']).next());
        found.extend(names.map(|name| format!("{prefix}{name}")));
    }
    found
}

/// Returns the file of the module called `name`, or else of the module that has that attribute.
fn defining_file(sources: &Sources, importer: &str, name: &str) -> Option<String> {
    let rest = name.trim_start_matches('.').replace('.', "/");
    let path = match name.len() - rest.len() {
        0 => rest,
        dots => normalize(&format!("{importer}/{}{rest}", "../".repeat(dots))),
    };
    let parent = normalize(&format!("{path}/.."));
    [path, parent]
        .into_iter()
        .flat_map(|module| [format!("{module}.py"), format!("{module}/__init__.py")])
        .find(|file| sources.contains_key(file))
}

/// Resolves the `.` and `..` in a path.
fn normalize(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        if part == ".." {
            parts.pop();
        } else if part != "." {
            parts.push(part);
        }
    }
    parts.join("/")
}

fn assert_no_cycles(imports: Imports) {
    assert!(imports.len() > 10, "only found {imports:?}");
    let cycles = find_cycles(imports);
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn the_node_package_has_no_import_cycles() -> io::Result<()> {
    assert_no_cycles(node_imports(&read("bindings/node/lib", "ts")?));
    Ok(())
}

#[test]
fn the_python_package_has_no_import_cycles() -> io::Result<()> {
    assert_no_cycles(python_imports(&read("bindings/python/python", "py")?));
    Ok(())
}

#[test]
fn node_cycles_are_found_with_any_import_syntax() {
    let ring = [
        ("a.ts", "// It's a type.\nimport type {\n  B,\n} from './b.js'"),
        ("b.ts", "export * from './c/d.js'"),
        ("c/d.ts", "const load = () => import('../a.js')"),
    ];
    let sources = Sources::from(ring.map(|(file, code)| (file.to_owned(), code.to_owned())));
    assert_eq!(find_cycles(node_imports(&sources)).len(), ring.len());
}

#[test]
fn python_cycles_are_found_with_any_import_syntax() {
    let ring = [
        ("p/__init__.py", "if TYPE_CHECKING:\n    from .a import A"),
        ("p/a.py", "def load():\n    import p.b.c as c"),
        ("p/b/c.py", "from . import other, d as alias  # Why."),
        ("p/b/d.py", "from p.b import (\n    other,\n    e,\n)"),
        ("p/b/e.py", "from .. import A"),
    ];
    let sources = Sources::from(ring.map(|(file, code)| (file.to_owned(), code.to_owned())));
    assert_eq!(find_cycles(python_imports(&sources)).len(), ring.len());
}
