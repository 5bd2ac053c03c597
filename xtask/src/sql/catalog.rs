//! Reads function definitions and the names of tables and views from SQL files.

use std::collections::BTreeSet;

use super::lexer::{self, Token};

/// The words that can follow a function's result type.
const ATTRIBUTES: &str = "as called cost external immutable language leakproof not parallel \
    returns rows security set stable strict support transform volatile window";

/// A SQL file. Its path is relative to `coordinator-postgres/sql`.
#[derive(Debug, Clone)]
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) text: String,
}

/// A function or procedure.
#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) name: String,
    /// The modes, names and types of the parameters, without their defaults.
    parameters: String,
    /// How many parameters have a default.
    pub(crate) defaults: usize,
    /// The `returns` clause, if any, or `procedure`.
    pub(crate) result: String,
    /// The normalized tokens that follow the name.
    pub(crate) code: Vec<String>,
    /// The source text that follows `create` or `create or replace`.
    pub(crate) source: String,
}

impl Function {
    pub(crate) fn signature(&self) -> String {
        format!("{}({})", self.name, self.parameters)
    }

    /// Returns the tokens that precede and follow the body.
    pub(crate) fn header(&self) -> Vec<&str> {
        let outside = self.code.split(|token| token == "$$").step_by(2);
        outside.flatten().map(String::as_str).collect()
    }

    pub(crate) fn is_declared(&self, attribute: &[&str]) -> bool {
        let header = self.header();
        header.windows(attribute.len()).any(|it| it == attribute)
    }
}

/// The objects that a sequence of migrations leaves in the schema.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) functions: Vec<Function>,
    /// The names of the tables and views.
    pub(crate) relations: BTreeSet<String>,
}

impl Catalog {
    /// Replays the files of one or more migrations.
    pub(crate) fn of_migrations(files: &[File]) -> Result<Self, String> {
        let mut catalog = Self::default();
        for_each_statement(files, |sql, statement| catalog.replay(sql, statement))?;
        Ok(catalog)
    }

    fn replay(&mut self, sql: &str, statement: &[Token]) -> Result<(), String> {
        if let Some(function) = function(sql, statement)? {
            self.functions
                .retain(|old| old.name != function.name || old.parameters != function.parameters);
            self.functions.push(function);
            return Ok(());
        }
        let mut words = words(statement);
        words.retain(|word| !["or", "replace", "unlogged", "materialized"].contains(word));
        match words[..] {
            ["alter", "function", _, ".", from, .., "rename", "to", to] => {
                for function in self.functions.iter_mut().filter(|it| it.name == from) {
                    to.clone_into(&mut function.name);
                }
            }
            ["create", "table" | "view", _, ".", name, ..]
            | ["create", "table", "if", "not", "exists", _, ".", name, ..] => {
                self.relations.insert(name.to_owned());
            }
            _ => {}
        }
        Ok(())
    }
}

/// Reads the files of `sql/current`, which must define each function once and contain nothing else.
pub(crate) fn current_functions(files: &[File]) -> Result<Vec<Function>, String> {
    let (mut functions, mut signatures) = (Vec::new(), BTreeSet::new());
    for_each_statement(files, |sql, statement| {
        let replaces = words(statement).starts_with(&["create", "or", "replace"]);
        let Some(function) = function(sql, statement)?.filter(|_| replaces) else {
            return Err("expected `create or replace function {schema}.NAME(`; put other \
                 statements in a hand-written file of the next migration"
                .to_owned());
        };
        if !signatures.insert(function.signature()) {
            return Err(format!("`{}` is defined twice", function.signature()));
        }
        functions.push(function);
        Ok(())
    })?;
    Ok(functions)
}

/// Fails if a statement creates, alters or drops a function, even from a `do` block or `execute`.
pub(crate) fn reject_functions(files: &[File]) -> Result<(), String> {
    for_each_statement(files, |_, statement| {
        if changes_function(statement) {
            return Err("a hand-written file can't create, alter or drop a function; make the \
                 change in `sql/current`"
                .to_owned());
        }
        Ok(())
    })
}

fn changes_function(tokens: &[Token]) -> bool {
    let is_change = |pair: &[&str]| {
        ["create", "replace", "alter", "drop"].contains(&pair[0])
            && ["function", "procedure", "routine"].contains(&pair[1])
    };
    let mut strings = tokens.iter().filter_map(|token| {
        let quoted = token.text.strip_suffix('\'').and_then(|it| it.split_once('\''));
        let contents = quoted.map(|(_, contents)| contents);
        lexer::tokens(contents.or(lexer::dollar_quoted(&token.text))?).ok()
    });
    words(tokens).windows(2).any(is_change) || strings.any(|tokens| changes_function(&tokens))
}

/// Calls `visit` with the file's text and each statement, and adds the location to its errors.
fn for_each_statement(
    files: &[File],
    mut visit: impl FnMut(&str, &[Token]) -> Result<(), String>,
) -> Result<(), String> {
    for File { path, text } in files {
        let tokens = lexer::tokens(text).map_err(|error| format!("sql/{path}: {error}"))?;
        let statements = tokens.split(|token| token.text == ";");
        for statement in statements.filter(|it| !it.is_empty()) {
            visit(text, statement).map_err(|error| {
                let line = text[..statement[0].span.start].split('\n').count();
                format!("sql/{path}:{line}: {error}")
            })?;
        }
    }
    Ok(())
}

/// Parses a statement if it defines a function.
fn function(sql: &str, statement: &[Token]) -> Result<Option<Function>, String> {
    let statement = match words(statement)[..] {
        ["create", "or", "replace", ..] => &statement[3..],
        ["create", ..] => &statement[1..],
        _ => return Ok(None),
    };
    let [kind @ ("function" | "procedure"), "{schema}", ".", name, "(", ..] = words(statement)[..]
    else {
        return Ok(None);
    };
    let end = statement[statement.len() - 1].span.end;
    let code = lexer::normalize(&sql[statement[4].span.start..end])?;
    if code.iter().filter(|token| *token == "$$").count() != 2 {
        return Err(format!("`{name}` needs one body in the form `as $$ … $$;`"));
    }
    let (parameters, defaults, rest) = parameters(&code[1..]);
    Ok(Some(Function {
        name: name.to_owned(),
        parameters,
        defaults,
        result: match kind {
            "procedure" => kind.to_owned(),
            _ => result(rest),
        },
        source: sql[statement[0].span.start..end].to_owned(),
        code,
    }))
}

/// Parses a parameter list up to its closing parenthesis. Returns the parameters without their
/// defaults, the number of defaults, and the remaining tokens.
fn parameters(code: &[String]) -> (String, usize, &[String]) {
    let (mut kept, mut defaults, mut in_default, mut depth) = (Vec::new(), 0, false, 0);
    let mut tokens = code.iter();
    for token in tokens.by_ref() {
        match (token.as_str(), depth) {
            (")", 0) => break,
            (",", 0) => in_default = false,
            ("default" | "=", 0) if !in_default => (defaults, in_default) = (defaults + 1, true),
            _ => depth += nesting(token),
        }
        if !in_default {
            kept.push(token.clone());
        }
    }
    (render(&kept), defaults, tokens.as_slice())
}

/// Returns the `returns` clause at the start of `code`, if there is one.
fn result(code: &[String]) -> String {
    if !matches!(code, [first, second, ..] if first == "returns" && second != "null") {
        return String::new();
    }
    let mut depth = 0;
    let result_type = code[1..].iter().take_while(|token| {
        depth += nesting(token);
        depth > 0 || !ATTRIBUTES.split(' ').any(|word| word == *token)
    });
    render(&code[..=result_type.count()])
}

fn nesting(token: &str) -> i32 {
    match token {
        "(" | "[" => 1,
        ")" | "]" => -1,
        _ => 0,
    }
}

fn render(tokens: &[String]) -> String {
    let text = tokens.join(" ").replace(" . ", ".").replace(" [ ]", "[]");
    text.replace(" ,", ",").replace("( ", "(").replace(" )", ")")
}

fn words(tokens: &[Token]) -> Vec<&str> {
    tokens.iter().map(|token| token.text.as_str()).collect()
}
