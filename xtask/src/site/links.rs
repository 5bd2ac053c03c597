//! Checks that every local link in the built site leads to an existing file and anchor.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::files;
use crate::error::Error;

/// The contents of each HTML file, and `None` for the other files, by path.
type Site = BTreeMap<String, Option<String>>;

/// rustdoc ends a page with other crates' blanket implementations, whose links it doesn't resolve.
const FOREIGN_DOCUMENTATION: &str = "<div id=\"blanket-implementations-list\">";
/// Each trait's page refers to a script that rustdoc may not generate.
const OPTIONAL_SCRIPT: &str = "/trait.impl/";

pub(super) fn check(directory: &Path) -> Result<(), Error> {
    let mut site = Site::new();
    for path in files::list(directory)? {
        let file = directory.join(&path);
        let is_page = file.extension().is_some_and(|it| it == "html");
        site.insert(path, is_page.then(|| files::read_text(&file)).transpose()?);
    }
    let broken = Vec::from_iter(broken_links(&site));
    if broken.is_empty() {
        let pages = site.values().flatten().count();
        println!("checked the links in {pages} pages");
        return Ok(());
    }
    let list = broken.join("\n");
    Err(Error::Unexpected(format!("broken links:\n{list}")))
}

fn broken_links(site: &Site) -> BTreeSet<String> {
    let pages = site.iter();
    let pages = pages.filter_map(|(path, html)| Some((path.as_str(), html.as_deref()?)));
    let ids = |html| attributes(html, "id").map(decode).collect();
    let anchors: BTreeMap<_, BTreeSet<_>> = pages.clone().map(|it| (it.0, ids(it.1))).collect();
    let works = |page: &str, link: &str| {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let path = path.split('?').next().unwrap_or(path);
        let target = match path {
            "" => Some(page.to_owned()),
            _ => files::resolve(page, &decode(path)),
        };
        let Some(target) = target.filter(|it| site.contains_key(it)) else {
            return false;
        };
        let target = redirect(site, &target).unwrap_or(target);
        // Only pages have anchors that we can check.
        let Some(ids) = anchors.get(&*target) else {
            return site.contains_key(&target);
        };
        let has = |id: &str| ids.contains(id);
        anchor.is_empty() || has(anchor) || has(&decode(anchor)) || is_line_range(anchor, has)
    };
    let mut broken = BTreeSet::new();
    for (page, html) in pages.clone() {
        let html = html.split(FOREIGN_DOCUMENTATION).next().unwrap_or(html);
        for link in attributes(html, "href").chain(attributes(html, "src")) {
            let is_exempt = link.contains(OPTIONAL_SCRIPT);
            if !is_external(link) && !is_exempt && !works(page, link) {
                broken.insert(format!("{page}: {link}"));
            }
        }
    }
    broken
}

/// Returns the page that `page` redirects to, if it does. The browser keeps the anchor.
fn redirect(site: &Site, page: &str) -> Option<String> {
    let (head, _) = site.get(page)?.as_deref()?.split_once("</head>")?;
    let mut contents = attributes(head, "content");
    files::resolve(page, contents.find_map(|it| it.strip_prefix("0;URL="))?)
}

/// Returns the values of an attribute in all tags. Code samples don't match, because their `<` is
/// escaped.
fn attributes<'a>(html: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let start = format!(" {name}=");
    html.split('<').filter_map(move |tag| {
        let (tag, _) = tag.split_once('>')?;
        let (_, value) = tag.split_once(&start)?;
        match value.strip_prefix('"') {
            Some(quoted) => quoted.split('"').next(),
            // Escaped quotes mean that this is a string in a script.
            None if value.starts_with('\\') => None,
            None => value.split(' ').next(),
        }
    })
}

fn is_external(link: &str) -> bool {
    ["https://", "http://", "mailto:", "data:", "javascript:"]
        .iter()
        .any(|scheme| link.starts_with(scheme))
}

/// rustdoc links to source code with anchors such as `#12-34`, which a script resolves.
fn is_line_range(anchor: &str, has: impl Fn(&str) -> bool) -> bool {
    let is_line = |text: &str| text.parse::<u32>().is_ok() && has(text);
    let range = anchor.split_once('-');
    range.is_some_and(|(first, last)| is_line(first) && is_line(last))
}

/// Decodes percent escapes.
fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or(""));
    for part in parts {
        let byte = part.get(..2).map(|it| u8::from_str_radix(it, 16));
        match byte {
            Some(Ok(byte)) => bytes.extend([byte].into_iter().chain(part.bytes().skip(2))),
            _ => bytes.extend(std::iter::once(b'%').chain(part.bytes())),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planted_broken_links_are_found() {
        let good = r##"<h1 id="top"><a href="#top"><a href="../b.html?q=1#a%20b">
            <a href="../b.html#1-2"><img src="../c.png"><a href="https://example.com/d">
            <a href="../old.html#1"><code>&lt;a href="sample"&gt;</code>"##;
        let bad = r##"<a href="#gone"><a href="../../b.html"><a href="../b.html#1-3">
            <a href="../b.html#top"><img src="c.png"><a href="../old.html#3">"##;
        let moved = r#"<meta content="0;URL=b.html"></head>"#;
        let target = r#"<p id="a b"><a id=1 hidden><a id=2>"#;
        let site = Site::from([
            ("docs/a.html".to_owned(), Some(format!("{good}{bad}"))),
            ("b.html".to_owned(), Some(target.to_owned())),
            ("old.html".to_owned(), Some(moved.to_owned())),
            ("c.png".to_owned(), None),
        ]);
        let expected =
            ["#gone", "../../b.html", "../b.html#1-3", "../b.html#top", "../old.html#3", "c.png"];
        let expected = expected.map(|link| format!("docs/a.html: {link}"));
        assert_eq!(broken_links(&site), expected.into());
    }
}
