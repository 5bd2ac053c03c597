//! The few changes that the site makes to a page's Markdown.

use crate::error::Error;

/// Replaces the path of each local link with the result of `relink`. Skips code blocks, and links
/// within the page.
pub(super) fn rewrite_links(
    text: &str,
    mut relink: impl FnMut(&str) -> Result<String, Error>,
) -> Result<String, Error> {
    let (mut result, mut is_code) = (String::new(), false);
    for mut line in text.split_inclusive('\n') {
        is_code ^= line.trim_start().starts_with("```");
        while let Some((before, rest)) = line.split_once("](").filter(|_| !is_code) {
            let (path, after) = rest.split_at(rest.find(['#', ')']).unwrap_or(0));
            result += before;
            result += "](";
            if path.is_empty() || path.contains(':') {
                result += path;
            } else {
                result += &relink(path)?;
            }
            line = after;
        }
        result += line;
    }
    Ok(result)
}

/// Uncomments each `<!-- site: … -->` line. These hold links to pages that only the site has.
pub(super) fn reveal_site_lines(text: &str) -> String {
    let revealed = text.lines().map(|line| {
        let hidden = line.strip_prefix("<!-- site: ");
        hidden.and_then(|it| it.strip_suffix(" -->")).unwrap_or(line)
    });
    revealed.flat_map(|line| [line, "\n"]).collect()
}

/// Formats `code` as a code block, whatever it contains.
pub(super) fn code_block(language: &str, code: &str) -> String {
    let longest = code.split(|it| it != '`').map(str::len).max();
    let fence = "`".repeat(longest.unwrap_or(0).max(2) + 1);
    format!("{fence}{language}\n{}\n{fence}\n", code.trim_end())
}

/// Escapes plain text, keeping its code spans.
pub(super) fn escape(text: &str) -> String {
    let (mut result, mut is_code) = (String::new(), false);
    for character in text.chars() {
        is_code ^= character == '`';
        if !is_code && "\\*_<[".contains(character) {
            result.push('\\');
        }
        result.push(character);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_links_outside_code_are_rewritten() {
        let text = "[a](a.md#b) [c](#c) [d](https://d/e) ![f](f.png)\n```js\ng[0](h)\n```\n[i](i)";
        let rewritten = rewrite_links(text, |path| Ok(path.to_uppercase())).unwrap();
        let expected =
            "[a](A.MD#b) [c](#c) [d](https://d/e) ![f](F.PNG)\n```js\ng[0](h)\n```\n[i](I)";
        assert_eq!(rewritten, expected);
    }

    #[test]
    fn a_code_block_can_contain_another() {
        assert_eq!(code_block("md", "```\n"), "````md\n```\n````\n");
    }

    #[test]
    fn escaping_keeps_code_spans() {
        assert_eq!(escape("<A> `<B>` *"), "\\<A> `<B>` \\*");
    }
}
