//! Parses a template, and makes the checks of Go's parser that `gotmpl` leaves out.

mod tokens;

use super::execute::RULE_VARIABLES;
use super::{Definitions, Functions, NESTING_MAX, ParseCause, ParseError, Parsed, SOURCE_BYTES_MAX, call};
use gotmpl::TemplateError;
use gotmpl::parse::{BranchNode, Expr, ListNode, Node, Parser, PipeNode};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A line and what is wrong in it.
type Fault = (usize, ParseCause);

fn syntax(problem: impl Into<String>) -> ParseCause {
    ParseCause::Syntax { problem: problem.into() }
}

pub(super) fn parse(name: &str, source: &str, functions: Functions) -> Result<Parsed, ParseError> {
    checked(name, source, functions).map_err(|(line, cause)| ParseError { name: name.to_owned(), line: line.max(1), cause })
}

fn checked(name: &str, source: &str, functions: Functions) -> Result<Parsed, Fault> {
    if source.len() > SOURCE_BYTES_MAX {
        return Err((1, ParseCause::TooLarge));
    }
    let final_pipes = check_blocks(source).map_err(|(offset, cause)| (source[..offset].matches('\n').count() + 1, cause))?;
    let mut bytes = source.as_bytes().to_vec();
    final_pipes.into_iter().for_each(|offset| bytes[offset] = b' ');
    let source = String::from_utf8_lossy(&bytes);
    let (body, defines) = Parser::new(&source, "{{", "}}").and_then(Parser::parse).map_err(|error| match error {
        TemplateError::Parse { line: 0, .. } => (1, ParseCause::TooDeep),
        TemplateError::Parse { line, message, .. } | TemplateError::Lex { line, message, .. } => (line, syntax(message)),
        other => (1, syntax(other.to_string())),
    })?;
    let predefined: &[_] = if functions == Functions::Prometheus { &RULE_VARIABLES } else { &[] };
    let mut calls_query = Checker::run(&body, functions, predefined)?;
    let mut definitions = Definitions::new();
    for define in defines {
        calls_query |= Checker::run(&define.body, functions, &[])?;
        if definitions.get(define.name.as_str()).is_none_or(|earlier| earlier.is_empty_tree()) {
            definitions.insert(define.name.to_string(), Arc::new(define.body));
        } else if !define.body.is_empty_tree() {
            return Err((define.pos.line, ParseCause::Redefined { name: define.name.to_string() }));
        }
    }
    Ok(Parsed { name: name.to_owned(), functions, body: Arc::new(body), definitions, calls_query })
}

/// An action that needs an `end`.
struct Block<'a> {
    keyword: &'a str,
    depth: usize,
    has_else: bool,
}

/// Checks that each `else` and `end` has its block and each block its `end`, and bounds the parser's recursion, which `else if` deepens
/// without a limit. Returns the byte offset of a fault, or those of the pipes that [`tokens::check`] finds.
fn check_blocks(source: &str) -> Result<Vec<usize>, Fault> {
    let mut final_pipes = Vec::new();
    let mut blocks: Vec<Block<'_>> = Vec::new();
    let mut offset = 0;
    while let Some(start) = source[offset..].find("{{").map(|found| offset + found + 2) {
        let length = action_length(&source[start..]).ok_or_else(|| (start, syntax("unclosed action")))?;
        offset = start + length + 2;
        let action = &source[start..start + length];
        let pipes = tokens::check(without_trim_marker(action), action).map_err(|problem| (start, syntax(problem)))?;
        final_pipes.extend(pipes.into_iter().map(|offset| start + offset));
        let (keyword, rest) = first_word(without_trim_marker(action));
        let depth = blocks.last().map_or(0, |block| block.depth);
        match keyword {
            "define" if depth > 0 => return Err((start, syntax("unexpected <define> in command"))),
            "if" | "with" | "range" | "block" | "define" => blocks.push(Block { keyword, depth: depth + 1, has_else: false }),
            "end" if blocks.pop().is_none() => return Err((start, syntax("unexpected {{end}}"))),
            "else" => match (
                blocks.last_mut().filter(|block| !block.has_else && !["block", "define"].contains(&block.keyword)),
                first_word(rest).0,
            ) {
                (Some(block), chained @ ("if" | "with")) if chained == block.keyword => block.depth += 1,
                (Some(block), "") => block.has_else = true,
                _ => return Err((start, syntax("unexpected {{else}}"))),
            },
            _ => {}
        }
        if blocks.last().is_some_and(|block| block.depth > NESTING_MAX) {
            return Err((start, ParseCause::TooDeep));
        }
    }
    blocks.last().map_or(Ok(final_pipes), |block| {
        Err((source.len(), syntax(format!("unexpected EOF: {{{{{}}}}} has no {{{{end}}}}", block.keyword))))
    })
}

fn without_trim_marker(action: &str) -> &str {
    action.strip_prefix('-').filter(|rest| rest.starts_with(char::is_whitespace)).unwrap_or(action)
}

fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len()))
}

/// Returns the offset of the `}}` that ends the action at the start of `text`.
fn action_length(text: &str) -> Option<usize> {
    let content = without_trim_marker(text).trim_start();
    let mut offset = match content.strip_prefix("/*") {
        Some(comment) => text.len() - comment.len() + comment.find("*/")? + 2,
        None => 0,
    };
    let (bytes, mut quote) = (text.as_bytes(), None);
    loop {
        match (quote, *bytes.get(offset)?) {
            (None, b'}') if bytes.get(offset + 1) == Some(&b'}') => return Some(offset),
            (None, byte @ (b'"' | b'\'' | b'`')) => quote = Some(byte),
            (Some(b'"' | b'\''), b'\\') => offset += 1,
            (Some(open), byte) if open == byte => quote = None,
            _ => {}
        }
        offset += 1;
    }
}

/// Checks the names and the control flow of one template.
struct Checker<'a> {
    functions: Functions,
    variables: BTreeSet<&'a str>,
    /// The variables in the order in which they came into scope.
    declared: Vec<&'a str>,
    loops: usize,
    depth: usize,
    calls_query: bool,
}

impl<'a> Checker<'a> {
    /// Returns whether the template calls `query`.
    fn run(body: &'a ListNode, functions: Functions, predefined: &[(&'a str, &str)]) -> Result<bool, Fault> {
        let variables = predefined.iter().map(|(name, _)| *name).chain(["$"]).collect();
        let mut checker = Self { functions, variables, declared: Vec::new(), loops: 0, depth: 0, calls_query: false };
        checker.list(body)?;
        Ok(checker.calls_query)
    }

    fn list(&mut self, list: &'a ListNode) -> Result<(), Fault> {
        list.nodes.iter().try_for_each(|node| match node {
            Node::List(list) => self.list(list),
            Node::Action(action) => self.pipeline(&action.pipe),
            Node::If(branch) | Node::With(branch) => self.branch(branch, 0),
            Node::Range(branch) => self.branch(branch, 1),
            Node::Template(call) => call.pipe.iter().try_for_each(|pipe| self.pipeline(pipe)),
            Node::Break(pos) if self.loops == 0 => Err((pos.line, syntax("{{break}} outside {{range}}"))),
            Node::Continue(pos) if self.loops == 0 => Err((pos.line, syntax("{{continue}} outside {{range}}"))),
            Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => Ok(()),
        })
    }

    fn branch(&mut self, branch: &'a BranchNode, loops: usize) -> Result<(), Fault> {
        let outer = self.declared.len();
        self.pipeline(&branch.pipe)?;
        self.depth += 1;
        self.loops += loops;
        self.list(&branch.body)?;
        self.loops -= loops;
        branch.else_body.iter().try_for_each(|body| self.list(body))?;
        self.depth -= 1;
        for name in self.declared.drain(outer..) {
            self.variables.remove(name);
        }
        Ok(())
    }

    fn pipeline(&mut self, pipe: &'a PipeNode) -> Result<(), Fault> {
        if self.depth > NESTING_MAX {
            return Err((pipe.pos.line, ParseCause::TooDeep));
        }
        for name in &pipe.decl {
            if self.variables.insert(name) {
                self.declared.push(name);
            }
        }
        self.depth += 1;
        for (stage, command) in pipe.commands.iter().enumerate() {
            match command.args.first() {
                None => return Err((pipe.pos.line, syntax("missing value for command"))),
                Some(Expr::Bool(..) | Expr::Dot(_) | Expr::Nil(_) | Expr::Number(..) | Expr::String(..)) if stage > 0 => {
                    return Err((command.pos.line, syntax(format!("non executable command in pipeline stage {}", stage + 1))));
                }
                Some(_) => command.args.iter().try_for_each(|operand| self.operand(operand))?,
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn operand(&mut self, operand: &'a Expr) -> Result<(), Fault> {
        match operand {
            Expr::Identifier(pos, name) => {
                self.calls_query |= name == "query";
                call::find(name, self.functions).map(drop).ok_or_else(|| (pos.line, ParseCause::UnknownFunction { name: name.to_string() }))
            }
            Expr::Variable(pos, name, _) if !self.variables.contains(name.as_str()) => {
                Err((pos.line, ParseCause::UnknownVariable { name: name.to_string() }))
            }
            Expr::Pipe(_, pipe) => self.pipeline(pipe),
            Expr::Chain(_, inner, _) => self.operand(inner),
            _ => Ok(()),
        }
    }
}
