//! Escapes the values in an HTML document for their context.
//!
//! The interpreter records the markup and the values in the order of the output, and `gotmpl` escapes that flat sequence. Go analyses
//! all branches of a template instead, which takes time exponential in the nesting of loops. Each value gets the same escaping either
//! way; templates whose branches end in different contexts, which Go refuses, work here.

use super::budget::{Budget, Buffer, Result};
use super::value::Kind;
use super::{ExecuteCause, Value, format};
use gotmpl::parse::{ActionNode, CommandNode, Expr, ListNode, Node, Number, PipeNode, Pos, SmolStr, TextNode};
use std::fmt;
use std::sync::Arc;

/// What escaping a value costs besides its bytes: the memory of its nodes.
const VALUE_STEPS: usize = 24;
/// What a piece of markup costs besides its bytes: the memory of its node.
const PIECE_STEPS: usize = 12;
/// The escaper takes quadratic time in a piece of markup at worst, so markup is cut into pieces of about this size.
const PIECE_BYTES: usize = 512;
/// What `${` costs: the escaper copies the nesting of JavaScript template literals with each context.
const INTERPOLATION_STEPS: usize = 2_000;
const POS: Pos = Pos { offset: 0, line: 1 };

pub(super) struct Document<'a> {
    budget: &'a Budget,
    nodes: Vec<Node>,
    values: Vec<gotmpl::Value>,
    bytes: usize,
}

impl<'a> Document<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        Self { budget, nodes: Vec::new(), values: Vec::new(), bytes: 0 }
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        self.budget.check_length(self.bytes)?;
        self.budget.bytes(bytes)
    }

    pub(super) fn markup(&mut self, text: &Arc<str>) -> Result<()> {
        self.count(text.len())?;
        let mut rest = &**text;
        while !rest.is_empty() {
            // No token that changes the context continues after these characters.
            let cut = rest.bytes().skip(PIECE_BYTES).position(|byte| matches!(byte, b'\n' | b'>' | b';'));
            let (piece, tail) = rest.split_at(cut.map_or(rest.len(), |offset| PIECE_BYTES + offset + 1));
            let boundaries = piece.bytes().filter(|byte| b"<\"'`/(){}".contains(byte)).count();
            self.budget.bytes(piece.len().saturating_mul(boundaries) / 16)?;
            self.budget.steps(PIECE_STEPS + INTERPOLATION_STEPS * piece.matches("${").count())?;
            self.nodes
                .push(Node::Text(TextNode { pos: POS, text: if piece.len() == text.len() { Arc::clone(text) } else { piece.into() } }));
            rest = tail;
        }
        Ok(())
    }

    /// Adds a value, and the predefined escaper that the template applies to it last.
    pub(super) fn value(&mut self, value: &Value, escaper: Option<&SmolStr>) -> Result<()> {
        self.budget.steps(VALUE_STEPS)?;
        self.count(value.as_text().map_or(0, str::len))?;
        let converted = match &value.0 {
            Kind::Nil => gotmpl::Value::String("".into()),
            Kind::Bool(value) => gotmpl::Value::Bool(*value),
            Kind::Int(number) => gotmpl::Value::Int(*number),
            Kind::Text(text) => gotmpl::Value::String(Arc::clone(text)),
            Kind::Safe(kind, text) => gotmpl::Value::Safe { kind: *kind, s: Arc::clone(text) },
            _ => {
                let mut buffer = self.budget.buffer();
                format::write(&mut buffer, value)?;
                self.count(buffer.text.len())?;
                gotmpl::Value::String(buffer.text.into())
            }
        };
        let index = Expr::Number(POS, Number::Int(self.values.len() as i64));
        self.values.push(converted);
        let mut commands = vec![CommandNode { pos: POS, args: vec![Expr::Identifier(POS, "index".into()), Expr::Dot(POS), index] }];
        commands.extend(escaper.map(|name| CommandNode { pos: POS, args: vec![Expr::Identifier(POS, name.clone())] }));
        self.nodes.push(Node::Action(ActionNode { pos: POS, pipe: PipeNode { pos: POS, decl: Vec::new(), commands, is_assign: false } }));
        Ok(())
    }

    pub(super) fn escape(self) -> Result<String> {
        let mut output = Output { buffer: self.budget.buffer(), failure: None };
        let result = gotmpl::html::Template::new("")
            .parse(r#"{{template "document" .}}"#)
            .and_then(|template| template.add_parse_tree("document", ListNode { pos: POS, nodes: self.nodes }))
            .and_then(|template| template.execute_fmt(&mut output, &gotmpl::Value::List(self.values.into())));
        match result {
            Ok(()) => Ok(output.buffer.text),
            Err(error) => Err(output.failure.unwrap_or_else(|| ExecuteCause::Html { problem: error.to_string() })),
        }
    }
}

struct Output<'a> {
    buffer: Buffer<'a>,
    failure: Option<ExecuteCause>,
}

impl fmt::Write for Output<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.buffer.push(text).map_err(|cause| {
            self.failure = Some(cause);
            fmt::Error
        })
    }
}
