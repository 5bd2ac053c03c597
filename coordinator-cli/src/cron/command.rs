//! A job's shell command, and the fingerprint that identifies it in the store.

use xxhash_rust::xxh3::xxh3_64;

/// Keywords and builtins of sh and Bash, which don't need an executable.
const BUILTINS: &str = ". alias bg bind break builtin caller case cd chdir command compgen \
    complete continue coproc declare dirs disown echo enable eval exec exit export false fc fg for \
    function getopts hash help history if jobs kill let local logout mapfile popd printf pushd pwd \
    read readarray readonly return select set shift shopt source suspend test time times trap true \
    type typeset ulimit umask unalias unset until wait while";
/// Commands that usually just prepare for the next one, as in `cd /app && ./backup`.
const PREAMBLES: &[&str] = &[".", "[", "cd", "export", "set", "sleep", "source", "test", "umask"];
/// Programs whose first argument is another program or a script, unless it is an option.
const LAUNCHERS: &[&str] = &[
    "bash", "chronic", "env", "exec", "nice", "node", "nohup", "perl", "php", "python", "python3",
    "ruby", "sh", "time",
];
/// Programs that take options and then a command. Adding them to [`LAUNCHERS`] would change
/// fingerprints.
const WRAPPERS: &[&str] = &["flock", "ionice", "nice", "setsid", "timeout"];
const MAX_LABEL_CHARS: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Command {
    pub(super) script: String,
    /// The text for standard input.
    pub(super) input: String,
}

impl Command {
    /// Applies cron's rule for `%`: the first one starts the input, and later ones are newlines.
    pub(super) fn parse(text: &str) -> Self {
        let mut unescaped = String::new();
        let mut characters = text.chars();
        while let Some(character) = characters.next() {
            match character {
                '%' => unescaped.push('\n'),
                '\\' => match characters.next() {
                    Some('%') => unescaped.push('%'),
                    next => unescaped.extend(['\\'].into_iter().chain(next)),
                },
                other => unescaped.push(other),
            }
        }
        if !unescaped.ends_with('\n') {
            unescaped.push('\n');
        }
        let (script, input) = unescaped.split_once('\n').unwrap_or_default();
        Self { script: script.into(), input: input.into() }
    }

    /// Identifies the command without revealing its arguments. Up to 0.1.7, this was also the name
    /// of a job that didn't specify one.
    ///
    /// The result must never change between releases, or a mixed fleet would miss a rename.
    pub(super) fn fingerprint(&self) -> String {
        let hash = xxh3_64(format!("{}\n{}", self.words().join(" "), self.input).as_bytes());
        format!("{}-{:08x}", self.label(), hash >> 32)
    }

    /// Returns the main program's file name. Arguments are never used, since they may be secret.
    fn label(&self) -> String {
        self.program_label().unwrap_or("job").chars().take(MAX_LABEL_CHARS).collect()
    }

    fn program_label(&self) -> Option<&str> {
        let mut label = None;
        let mut in_preamble = false;
        for word in self.words() {
            // Only a real shell parser could tell where a substitution ends.
            if word.contains(['(', '`']) || word.contains('{') != word.contains('}') {
                break;
            }
            let is_url = word.contains("://") && !word.contains('=');
            if in_preamble || PREAMBLES.contains(&word) {
                in_preamble = !["&&", "||", ";"].iter().any(|end| word.ends_with(end));
            } else if word.starts_with('-') || is_url {
                break;
            } else if !word.contains('=') {
                let Some(name) = file_name(word) else { break };
                label = Some(name);
                if !LAUNCHERS.contains(&name) {
                    break;
                }
            }
        }
        label
    }

    /// Returns the first word if it is the literal name of an external program.
    pub(super) fn program(&self) -> Option<&str> {
        let word = *self.words().first()?;
        let is_builtin = BUILTINS.split(' ').any(|builtin| builtin == word);
        (is_literal(word) && !is_builtin).then_some(word)
    }

    /// Returns whether the script runs nothing else if its first program can't start.
    pub(super) fn depends_on_program(&self) -> bool {
        let script = self.script.replace("&&", "").replace(">&", "");
        !script.contains([';', '|', '&', '(', '`'])
    }

    /// Like [`Self::label`], but skips wrappers such as `timeout 1h`. Returns `None` if the program is
    /// unknown.
    pub(super) fn wrapped_label(&self) -> Option<String> {
        let words = self.words();
        let is_wrapper = |word: &&str| file_name(word).is_some_and(|name| WRAPPERS.contains(&name));
        let is_option = |word: &&str| word.starts_with(|c: char| c == '-' || c.is_ascii_digit());
        let rest: Vec<&str> = match words.iter().rposition(is_wrapper) {
            Some(wrapper) => {
                // `flock` takes its lock file before the command.
                let lock_files = usize::from(words[wrapper].ends_with("flock"));
                words[wrapper + 1..]
                    .iter()
                    .copied()
                    .skip_while(is_option)
                    .skip(lock_files)
                    .collect()
            }
            None => words,
        };
        let wrapped = Self { script: rest.join(" "), input: String::new() };
        wrapped.program_label().map(Into::into)
    }

    /// Splits the script at unquoted blanks, keeping the quotes and dropping a trailing comment.
    pub(super) fn words(&self) -> Vec<&str> {
        let mut quote = None;
        let mut is_escaped = false;
        let is_separator = |character| {
            match (quote, character) {
                _ if is_escaped => is_escaped = false,
                (None | Some('"'), '\\') => is_escaped = true,
                (None, '"' | '\'') => quote = Some(character),
                (None, ' ' | '\t') => return true,
                (Some(open), _) if open == character => quote = None,
                _ => {}
            }
            false
        };
        // Inside a substitution, `#` doesn't necessarily end the command.
        let has_substitution = ["$(", "${", "`"].iter().any(|opener| self.script.contains(opener));
        self.script
            .split(is_separator)
            .filter(|word| !word.is_empty())
            .take_while(|word| has_substitution || !word.starts_with('#'))
            .collect()
    }
}

fn file_name(word: &str) -> Option<&str> {
    let path = word.split([';', '|', '&', '<', '>']).next()?;
    let name = path.rsplit('/').next()?.trim_matches(['"', '\'']);
    (name.starts_with(char::is_alphanumeric) && is_literal(name)).then_some(name)
}

fn is_literal(word: &str) -> bool {
    word.chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_signs_start_the_input_unless_escaped() {
        for (text, script, input) in [
            (r"date +\%F", "date +%F", ""),
            ("mail joe%Joe,%%Hello%", "mail joe", "Joe,\n\nHello\n"),
            (r"cat%100\% \n", "cat", "100% \\n\n"),
            (r"echo \\%a", r"echo \\", "a\n"),
            ("cat%", "cat", ""),
        ] {
            let command = Command::parse(text);
            assert_eq!((&*command.script, &*command.input), (script, input));
        }
    }

    #[test]
    fn labels_name_the_program_but_not_its_arguments() {
        for (text, label) in [
            ("/opt/backup.sh secret", "backup.sh"),
            ("\"${HOME}/my tools/sync\">/tmp/secret", "sync"),
            ("cd /app && nice python3 report.py secret", "report.py"),
            ("export A=secret; PASSWORD='a secret' pg_dump", "pg_dump"),
            (r"URL=redis://a/secret B=a\ secret dump", "dump"),
            ("PASSWORD=$(echo secret x) dump", "job"),
            ("PASSWORD=${A:-a secret x} dump", "job"),
            ("sh -c secret", "sh"),
            ("https://example.com/secret", "job"),
            ("sh%secret", "sh"),
        ] {
            assert_eq!(Command::parse(text).label(), label, "{text}");
        }
    }

    #[test]
    fn fingerprints_are_stable_and_ignore_spacing_and_comments() {
        let name = |text| Command::parse(text).fingerprint();
        assert_eq!(name("./sync.sh"), "sync.sh-ffe900b3");
        assert_eq!(name("cat -n%a"), "cat-4cbb8ee3");
        assert_eq!(name("a  b\tc # note"), name("a b c"));
        assert_ne!(name("a ${B:-c #1}"), name("a ${B:-c #2}"));
        assert_ne!(name("a 'b  c'"), name("a 'b c'"));
    }

    #[test]
    fn a_script_with_a_fallback_does_not_depend_on_its_program() {
        assert!(Command::parse("a >log 2>&1 && b").depends_on_program());
        for text in ["a || b", "a; b", "a | b", "a & b", "a $(b)"] {
            assert!(!Command::parse(text).depends_on_program(), "{text}");
        }
    }
}
