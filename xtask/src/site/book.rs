//! Collects the pages that mdBook renders.
//!
//! The book has the repository's layout. It starts from the pages in `docs/SUMMARY.md`, and adds a
//! page for each file or directory that they link to, so that it doesn't depend on a code host.

use std::collections::BTreeMap;
use std::path::Path;

use super::{files, markdown, tools};
use crate::error::Error;

const SUMMARY: &str = "docs/SUMMARY.md";
const COMMAND_REFERENCE: &str = "reference/command.md";
/// The end of the summary's entry that the command reference follows.
const REFERENCES: &str = "(docs/url-parameters.md)\n";
/// The chapter that contains every page that the summary doesn't list.
const SOURCES: &str = "source/index.md";
const SOURCES_TEXT: &str = "# Source files\n\n\
    The pages under this one in the sidebar are copies of the files that the manual links to.\n";
const CONFIGURATION: [&str; 3] = ["book.toml", "site.css", "languages.js"];

/// The book's files, by their path in it.
pub(super) struct Book(BTreeMap<String, Vec<u8>>);

impl Book {
    pub(super) fn collect(root: &Path, command_reference: String) -> Result<Self, Error> {
        let mut collector = Collector { root, places: BTreeMap::new(), pending: Vec::new() };
        let summary = files::read_text(&root.join(SUMMARY))?;
        let summary = markdown::rewrite_links(&summary, |link| collector.follow(SUMMARY, link))?;
        let listed = collector.places.clone();

        let mut book = BTreeMap::new();
        while let Some((path, place)) = collector.pending.pop() {
            let contents = collector.render(&path, &place)?;
            book.insert(place, contents);
        }
        let entry = format!("{REFERENCES}- [Command reference]({COMMAND_REFERENCE})\n");
        let mut summary = vec![summary.replace(REFERENCES, &entry)];
        summary.push(format!("- [Source files]({SOURCES})\n"));
        for (path, place) in &collector.places {
            if !listed.contains_key(path) && extension(place) == "md" {
                summary.push(format!("  - [`{path}`]({place})\n"));
            }
        }
        book.insert("SUMMARY.md".to_owned(), summary.concat().into());
        book.insert(SOURCES.to_owned(), SOURCES_TEXT.into());
        book.insert(COMMAND_REFERENCE.to_owned(), command_reference.into());
        Ok(Self(book))
    }

    /// Writes an mdBook project to `directory`.
    pub(super) fn write(&self, directory: &Path) -> Result<(), Error> {
        for name in CONFIGURATION {
            files::write(&directory.join(name), files::read(&tools::source(name))?)?;
        }
        let mut pages = self.0.iter();
        pages.try_for_each(|(place, text)| files::write(&directory.join("src").join(place), text))
    }
}

struct Collector<'a> {
    root: &'a Path,
    /// The place in the book of each repository path that has been linked to.
    places: BTreeMap<String, String>,
    /// The paths and places that haven't been rendered yet.
    pending: Vec<(String, String)>,
}

impl Collector<'_> {
    /// Adds the target of a link in `page`, and returns its place in the book.
    fn follow(&mut self, page: &str, link: &str) -> Result<String, Error> {
        let path = files::resolve(page, link).filter(|path| self.root.join(path).exists());
        let missing = || Error::Unexpected(format!("{page} links to {link}, which doesn't exist"));
        Ok(self.add(path.ok_or_else(missing)?))
    }

    fn add(&mut self, path: String) -> String {
        let place = match extension(&path) {
            _ if self.root.join(&path).is_dir() => format!("source/{path}/index.md"),
            _ if path == "README.md" => "index.md".to_owned(),
            "md" | "png" | "svg" | "csv" => path.clone(),
            _ => format!("source/{path}.md"),
        };
        if self.places.insert(path.clone(), place.clone()).is_none() {
            self.pending.push((path, place.clone()));
        }
        place
    }

    fn render(&mut self, path: &str, place: &str) -> Result<Vec<u8>, Error> {
        let file = self.root.join(path);
        if extension(place) != "md" {
            return files::read(&file);
        }
        let text = if file.is_dir() {
            let entries = files::list(&file)?.into_iter().map(|name| {
                let link = files::link(place, &self.add(format!("{path}/{name}")));
                format!("- [`{name}`]({link})\n")
            });
            format!("# {path}\n\n{}", entries.collect::<String>())
        } else if extension(path) == "md" {
            let relink = |link: &str| Ok(files::link(place, &self.follow(path, link)?));
            let text = markdown::rewrite_links(&files::read_text(&file)?, relink)?;
            markdown::reveal_site_lines(&text)
        } else {
            let code = markdown::code_block(language(path), &files::read_text(&file)?);
            format!("# {}\n\n{code}", markdown::escape(path))
        };
        Ok(text.into())
    }
}

fn extension(path: &str) -> &str {
    let extension = Path::new(path).extension();
    extension.and_then(|it| it.to_str()).unwrap_or("")
}

fn language(path: &str) -> &str {
    match extension(path) {
        "mjs" => "js",
        "service" => "ini",
        known @ ("py" | "rs" | "sh" | "sql" | "toml" | "yaml" | "yml") => known,
        _ => "text",
    }
}

#[cfg(test)]
mod tests {
    use coordinator_servers::Folder;

    use super::*;

    fn collect(readme: &str) -> Result<Book, Error> {
        let folder = Folder::new(None)?;
        let root = folder.path();
        files::write(&root.join(SUMMARY), "- [Home](../README.md)\n")?;
        files::write(&root.join("README.md"), readme)?;
        files::write(&root.join("examples/a.rs"), "fn main() {}\n")?;
        files::write(&root.join("examples/b.md"), "[up](../README.md#top)\n")?;
        files::write(&root.join("docs/diagrams/c.svg"), "<svg/>")?;
        Book::collect(root, String::new())
    }

    #[test]
    fn linked_directories_and_files_become_pages() {
        let book = collect("[examples](examples)\n").unwrap();
        let page = |place: &str| String::from_utf8(book.0[place].clone()).unwrap();
        assert_eq!(page("index.md"), "[examples](source/examples/index.md)\n");
        assert_eq!(page("examples/b.md"), "[up](../index.md#top)\n");
        assert!(page("source/examples/a.rs.md").contains("```rs\nfn main() {}\n```"));
        assert!(page("SUMMARY.md").contains("(source/examples/a.rs.md)"));
    }

    #[test]
    fn svg_images_are_copied_unchanged() {
        let readme = "![c](docs/diagrams/c.svg)\n";
        let book = collect(readme).unwrap();
        assert_eq!(book.0["index.md"], readme.as_bytes());
        assert_eq!(book.0["docs/diagrams/c.svg"], b"<svg/>");
    }

    #[test]
    fn a_link_to_a_missing_file_is_an_error() {
        let error = collect("[gone](examples/gone.rs)\n").err().unwrap();
        let expected = "README.md links to examples/gone.rs, which doesn't exist";
        assert_eq!(error.to_string(), expected);
    }
}
