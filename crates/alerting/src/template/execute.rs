//! The interpreter.

use super::budget::{Budget, Buffer, Result};
use super::call::{self, Call};
use super::html::Document;
use super::pattern::Patterns;
use super::value::Kind;
use super::{CALL_DEPTH_MAX, Definitions, Error, ExecuteCause, Functions, Limits, Parsed, Queries, Value, format, methods};
use gotmpl::parse::{BranchNode, CommandNode, Expr, ListNode, Node, Number, PipeNode, SmolStr, TemplateNode};

/// The variables of a rule's templates, and the fields of the data that they stand for.
pub(super) const RULE_VARIABLES: [(&str, &str); 4] =
    [("$labels", "Labels"), ("$externalLabels", "ExternalLabels"), ("$externalURL", "ExternalURL"), ("$value", "Value")];

/// What an execution can use besides its data.
#[derive(Clone, Copy)]
pub(crate) struct Environment<'a> {
    /// Templates that can be called besides the template's own definitions.
    pub(crate) shared: Option<&'a Definitions>,
    pub(crate) limits: Limits,
    pub(crate) now_ms: i64,
    pub(crate) external_url: &'a str,
    pub(crate) query: Option<&'a Queries<'a>>,
}

pub(super) fn text(parsed: &Parsed, data: &Value, environment: &Environment<'_>) -> (std::result::Result<String, Error>, u64) {
    let budget = Budget::new(environment.limits);
    (run(parsed, data, environment, &budget, Output::Text(budget.buffer())), budget.steps_used())
}

pub(super) fn html(parsed: &Parsed, data: &Value, environment: &Environment<'_>) -> (std::result::Result<String, Error>, u64) {
    let budget = Budget::new(environment.limits);
    (run(parsed, data, environment, &budget, Output::Html(Document::new(&budget))), budget.steps_used())
}

fn run<'a>(
    parsed: &'a Parsed,
    data: &'a Value,
    environment: &'a Environment<'a>,
    budget: &'a Budget,
    output: Output<'a>,
) -> std::result::Result<String, Error> {
    let mut variables = vec![("$", data.clone())];
    if parsed.functions == Functions::Prometheus {
        variables.extend(RULE_VARIABLES.map(|(variable, field)| (variable, data.get(field))));
    }
    let patterns = Patterns::default();
    let mut machine =
        Machine { parsed, root: data, environment, budget, patterns, output, variables, depth: 0, name: &parsed.name, line: 1 };
    let result = machine.list(&parsed.body, data);
    let result = result.and_then(|_| match machine.output {
        Output::Text(buffer) => Ok(buffer.text),
        Output::Html(document) => document.escape(),
    });
    result.map_err(|cause| Error::Execute { name: machine.name.to_owned(), line: machine.line, cause })
}

enum Output<'a> {
    Text(Buffer<'a>),
    Html(Document<'a>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

/// The arguments of a command: the written ones, and the result of the command before it.
#[derive(Default)]
struct Operands<'a> {
    written: &'a [Expr],
    piped: Option<Value>,
}

impl Operands<'_> {
    fn is_empty(&self) -> bool {
        self.written.is_empty() && self.piped.is_none()
    }
}

/// The state of an execution. An error ends the execution, so `name` and `line` then show where it occurred.
struct Machine<'a> {
    parsed: &'a Parsed,
    root: &'a Value,
    environment: &'a Environment<'a>,
    budget: &'a Budget,
    patterns: Patterns,
    output: Output<'a>,
    variables: Vec<(&'a str, Value)>,
    depth: usize,
    name: &'a str,
    line: usize,
}

impl<'a> Machine<'a> {
    fn nested<T>(&mut self, run: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == CALL_DEPTH_MAX {
            return Err(ExecuteCause::TooDeep);
        }
        let outer = self.variables.len();
        self.depth += 1;
        let result = run(self)?;
        self.depth -= 1;
        self.variables.truncate(outer);
        Ok(result)
    }

    fn list(&mut self, list: &'a ListNode, dot: &Value) -> Result<Flow> {
        for node in &list.nodes {
            self.budget.steps(1)?;
            let flow = match node {
                Node::Text(node) => match &mut self.output {
                    Output::Text(buffer) => buffer.push(&node.text).map(|()| Flow::Next),
                    Output::Html(document) => document.markup(&node.text).map(|()| Flow::Next),
                },
                Node::Action(action) => self.action(&action.pipe, dot).map(|()| Flow::Next),
                Node::List(list) => self.list(list, dot),
                Node::If(branch) => self.nested(|machine| machine.condition(branch, dot, false)),
                Node::With(branch) => self.nested(|machine| machine.condition(branch, dot, true)),
                Node::Range(branch) => self.nested(|machine| machine.range(branch, dot)),
                Node::Template(call) => self.nested(|machine| machine.template(call, dot)),
                Node::Define(_) => Ok(Flow::Next),
                Node::Break(_) => Ok(Flow::Break),
                Node::Continue(_) => Ok(Flow::Continue),
            }?;
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    fn action(&mut self, pipe: &'a PipeNode, dot: &Value) -> Result<()> {
        if !pipe.decl.is_empty() {
            return self.pipeline(pipe, dot).map(drop);
        }
        self.line = pipe.pos.line;
        // A final `html` or `urlquery` is left to the HTML escaper, which then does not escape the value twice.
        let (commands, escaper) = match (&self.output, pipe.commands.split_last()) {
            (Output::Html(_), Some((last, before))) => match last.args.as_slice() {
                [Expr::Identifier(_, name)] if (name == "html" || name == "urlquery") && !before.is_empty() => (before, Some(name)),
                [Expr::Identifier(_, name), operand] if (name == "html" || name == "urlquery") && before.is_empty() => {
                    let value = self.operand(operand, dot, Operands::default())?;
                    return self.print(&value, Some(name));
                }
                _ => (pipe.commands.as_slice(), None),
            },
            _ => (pipe.commands.as_slice(), None),
        };
        let value = self.commands(commands, dot)?;
        self.print(&value, escaper)
    }

    fn print(&mut self, value: &Value, escaper: Option<&SmolStr>) -> Result<()> {
        match &mut self.output {
            Output::Text(buffer) if matches!(value.0, Kind::Nil) => buffer.push("<no value>"),
            Output::Text(buffer) => format::write(buffer, value),
            Output::Html(document) => document.value(value, escaper),
        }
    }

    fn condition(&mut self, branch: &'a BranchNode, dot: &Value, sets_dot: bool) -> Result<Flow> {
        let value = self.pipeline(&branch.pipe, dot)?;
        if value.is_true() { self.list(&branch.body, if sets_dot { &value } else { dot }) } else { self.otherwise(branch, dot) }
    }

    fn otherwise(&mut self, branch: &'a BranchNode, dot: &Value) -> Result<Flow> {
        branch.else_body.as_ref().map_or(Ok(Flow::Next), |body| self.list(body, dot))
    }

    fn range(&mut self, branch: &'a BranchNode, dot: &Value) -> Result<Flow> {
        let value = self.pipeline(&branch.pipe, dot)?;
        let elements: Box<dyn Iterator<Item = (Value, Value)>> = match &value.0 {
            Kind::List(list) => Box::new((0_i64..).map(Value::from).zip(list.items.iter().cloned())),
            Kind::Map(map) if !map.is_struct() => Box::new(map.entries.iter().cloned().map(|(key, value)| (key.into(), value))),
            Kind::Int(count) if branch.pipe.decl.len() < 2 => Box::new((0..*count).map(|index| (index.into(), index.into()))),
            Kind::Nil => Box::new(std::iter::empty()),
            _ => return Err(ExecuteCause::NotIterable { type_name: value.type_name() }),
        };
        let (outer, mut is_empty) = (self.variables.len(), true);
        for (key, element) in elements {
            is_empty = false;
            self.budget.steps(1)?;
            for (name, value) in branch.pipe.decl.iter().rev().zip([&element, &key]) {
                *self.variable(name)? = value.clone();
            }
            if self.list(&branch.body, &element)? == Flow::Break {
                break;
            }
            self.variables.truncate(outer);
        }
        if is_empty { self.otherwise(branch, dot) } else { Ok(Flow::Next) }
    }

    fn template(&mut self, call: &'a TemplateNode, dot: &Value) -> Result<Flow> {
        self.line = call.pos.line;
        let name = call.name.as_str();
        self.budget.bytes(name.len())?;
        let (own, shared) = (self.parsed.definitions.get(name), self.environment.shared.and_then(|shared| shared.get(name)));
        let body = own.filter(|own| shared.is_none() || !own.is_empty_tree()).or(shared);
        let body = body.ok_or_else(|| ExecuteCause::UnknownTemplate { name: name.to_owned() })?;
        let dot = call.pipe.as_ref().map(|pipe| self.pipeline(pipe, dot)).transpose()?.unwrap_or_default();
        let variables = std::mem::replace(&mut self.variables, vec![("$", dot.clone())]);
        let caller = std::mem::replace(&mut self.name, name);
        self.list(body, &dot)?;
        (self.variables, self.name) = (variables, caller);
        Ok(Flow::Next)
    }

    fn variable(&mut self, name: &str) -> Result<&mut Value> {
        self.budget.bytes(self.variables.len().saturating_mul(name.len()))?;
        let found = self.variables.iter_mut().rev().find(|(declared, _)| *declared == name);
        found.map(|(_, value)| value).ok_or_else(|| ExecuteCause::UnknownVariable { name: name.to_owned() })
    }

    fn pipeline(&mut self, pipe: &'a PipeNode, dot: &Value) -> Result<Value> {
        self.line = pipe.pos.line;
        let value = self.commands(&pipe.commands, dot)?;
        for name in &pipe.decl {
            if pipe.is_assign {
                *self.variable(name)? = value.clone();
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        Ok(value)
    }

    fn commands(&mut self, commands: &'a [CommandNode], dot: &Value) -> Result<Value> {
        let mut piped = None;
        for (first, written) in commands.iter().filter_map(|command| command.args.split_first()) {
            if matches!(first, Expr::Nil(_)) {
                return Err(ExecuteCause::NilCommand);
            }
            piped = Some(self.operand(first, dot, Operands { written, piped })?);
        }
        Ok(piped.unwrap_or_default())
    }

    fn operand(&mut self, operand: &'a Expr, dot: &Value, operands: Operands<'a>) -> Result<Value> {
        self.budget.steps(1)?;
        let (value, fields): (Value, &[SmolStr]) = match operand {
            Expr::Identifier(_, name) => return self.nested(|machine| machine.function(name, dot, operands)),
            Expr::Dot(_) => (dot.clone(), &[]),
            Expr::Field(_, fields) => (dot.clone(), fields),
            Expr::Variable(_, name, fields) => (self.variable(name)?.clone(), fields),
            Expr::Chain(_, inner, fields) => (self.operand(inner, dot, Operands::default())?, fields),
            Expr::Pipe(_, pipe) => (self.nested(|machine| machine.pipeline(pipe, dot))?, &[]),
            Expr::String(_, text) => (std::sync::Arc::clone(text).into(), &[]),
            Expr::Number(_, Number::Int(number)) => ((*number).into(), &[]),
            Expr::Number(_, Number::Float(number)) => ((*number).into(), &[]),
            Expr::Number(_, Number::Uint(number)) => return Err(ExecuteCause::argument(format_args!("{number} overflows int"))),
            Expr::Bool(_, value) => ((*value).into(), &[]),
            Expr::Nil(_) => (Value::default(), &[]),
        };
        let Some((last, path)) = fields.split_last() else {
            return if operands.is_empty() { Ok(value) } else { Err(ExecuteCause::NotFunction) };
        };
        let receiver = path.iter().try_fold(value, |value, name| self.member(&value, name, &[]))?;
        let arguments = self.arguments(operands, dot)?;
        self.member(&receiver, last, &arguments)
    }

    fn arguments(&mut self, operands: Operands<'a>, dot: &Value) -> Result<Vec<Value>> {
        let written = operands.written.iter().map(|operand| self.operand(operand, dot, Operands::default()));
        written.chain(operands.piped.map(Ok)).collect()
    }

    fn call<'c>(&'c self, arguments: &'c [Value]) -> Call<'c> {
        Call { arguments, root: self.root, budget: self.budget, environment: self.environment, patterns: &self.patterns }
    }

    /// Calls a method, or else reads a field or a key.
    fn member(&self, receiver: &Value, name: &str, arguments: &[Value]) -> Result<Value> {
        self.budget.bytes(name.len() + size_of::<Value>())?;
        if let Some(result) = methods::call(receiver, name, &self.call(arguments)).transpose() {
            return self.call(arguments).finish(name, result);
        }
        let field = match &receiver.0 {
            Kind::Nil => Some(Value::default()),
            Kind::Map(map) => map.get(name),
            _ => None,
        };
        let field = field.ok_or_else(|| ExecuteCause::UnknownField { field: name.to_owned(), type_name: receiver.type_name() })?;
        if arguments.is_empty() { Ok(field) } else { Err(ExecuteCause::NotFunction) }
    }

    fn function(&mut self, name: &str, dot: &Value, operands: Operands<'a>) -> Result<Value> {
        if (name == "and" || name == "or") && !operands.is_empty() {
            let mut last = Value::default();
            for operand in operands.written {
                last = self.operand(operand, dot, Operands::default())?;
                if last.is_true() == (name == "or") {
                    return Ok(last);
                }
            }
            return Ok(operands.piped.unwrap_or(last));
        }
        let arguments = self.arguments(operands, dot)?;
        let call = self.call(&arguments);
        // A shared template has the functions of the template that calls it, so the parser has found this one.
        let function = call::find(name, self.parsed.functions).ok_or(ExecuteCause::NotFunction)?;
        call.finish(name, call.run(function))
    }
}
