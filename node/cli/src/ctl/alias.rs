//! Lets the alias of a workspace stand for its ID.

use super::access::CallerView;
use super::{Caller, CtlError};
use crate::args::{Cli, Command, CtlArgs};
use clap::{ArgMatches, FromArgMatches};
use meta::chosen::GENERATED_PREFIX;
use model::WorkspaceId;
use std::time::Duration;

/// The command itself reports a server that does not answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the name of the argument with which a command of `ctl` names an existing workspace. Those of a backup may be gone.
fn argument_of(command: &str) -> Option<&'static str> {
    match command {
        "backup" => None,
        "workspace" => Some("id"),
        _ => Some("workspace"),
    }
}

/// Returns the workspace that a command of `ctl` names, unless that is certainly an ID.
pub(crate) fn typed_workspace(matches: &ArgMatches) -> Option<String> {
    let (command, own) = matches.subcommand_matches("ctl")?.subcommand()?;
    let argument = argument_of(command)?;
    let nested = own.subcommand().filter(|_| command != "workspace").map(|nested| nested.1);
    let typed = [own].into_iter().chain(nested).find_map(|matches| matches.try_get_one::<String>(argument).ok()?)?;
    let is_id = [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM].contains(&typed.as_str()) || typed.starts_with(GENERATED_PREFIX);
    (!is_id).then(|| typed.clone())
}

/// Returns the arguments of the process with the ID in the place of an alias. An ID takes precedence. Blocks.
///
/// # Errors
/// Several workspaces have the alias.
pub fn resolve_alias(args: CtlArgs) -> Result<CtlArgs, CtlError> {
    let Some(typed) = args.typed_workspace.clone() else { return Ok(args) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let caller = Caller::of(&args.url, &args.trust.trust(), args.credentials(), TIMEOUT)?;
    let workspaces = runtime.block_on(CallerView::read(&caller, WorkspaceId::DEFAULT)).workspaces;
    if workspaces.iter().any(|workspace| workspace.id == typed) {
        return Ok(args);
    }
    let ids: Vec<String> = workspaces.into_iter().filter(|one| one.alias.as_ref() == Some(&typed)).map(|one| one.id).collect();
    match &ids[..] {
        [] => Ok(args),
        [id] => {
            let command = crate::help::command().mut_subcommand("ctl", |ctl| {
                ctl.mut_subcommands(|own| match argument_of(own.get_name()) {
                    Some(argument) => substituting(own, argument, id),
                    None => own,
                })
            });
            match Cli::from_arg_matches(&command.get_matches()).map(|cli| cli.command) {
                Ok(Command::Ctl(resolved)) => Ok(*resolved),
                _ => Ok(args),
            }
        }
        _ => Err(CtlError::Refused(format!("several workspaces have the alias {typed:?}; name one by its ID: {}", ids.join(", ")))),
    }
}

/// Makes `argument` have the value `id`, whatever was typed.
fn substituting(command: clap::Command, argument: &str, id: &str) -> clap::Command {
    let substitute = |arg: clap::Arg| {
        let id = id.to_owned();
        if arg.get_id() == argument { arg.value_parser(move |_: &str| Ok::<_, std::convert::Infallible>(id.clone())) } else { arg }
    };
    command.mut_args(substitute).mut_subcommands(|nested| substituting(nested, argument, id))
}
