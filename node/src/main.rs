//! The binary users see, `flotilla`.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use base::config::{Config, Replacement};
use base::signals::StopOn;
use base::{client, task, telemetry};
use cli::args::{Command, CtlArgs, ServeArgs};
use cli::probe::{Target, check};
use cli::prometheus::{self, FlagError, Translation};
use cli::{ctl, up};
use node::{app, recover};

#[cfg(feature = "jemalloc")]
mod allocator;
#[cfg(feature = "jemalloc")]
mod sampler;

/// The system's allocator needs no configuration.
#[cfg(not(feature = "jemalloc"))]
mod allocator {
    pub(crate) fn restart_with_options() -> std::io::Result<()> {
        Ok(())
    }

    pub(crate) fn return_freed_memory() {}
}

/// The quick build has no profilers.
#[cfg(not(feature = "jemalloc"))]
mod sampler {
    pub(crate) fn for_directory(_: &std::path::Path) -> Option<Box<dyn api::admin::profiles::Sampler>> {
        None
    }
}

/// Exit code of a command line or configuration that cannot be used.
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    base::file_modes::create_for_owner_only();
    match cli::help::parse().command {
        Command::Serve(args) => serve(&args, None, Vec::new()),
        Command::Prometheus(args) => match prometheus::translate(&args, |name| std::env::var_os(name).is_some()) {
            Ok(Translation { serve: args, replacement, warnings }) => serve(&args, Some(replacement), warnings),
            Err(FlagError::Usage(error)) => error.exit(),
            Err(error) => fail(EXIT_USAGE, &error),
        },
        Command::Up(args) => up::run(&args).unwrap_or_else(|error| fail(EXIT_USAGE, &error)),
        Command::Ctl(args) => match ctl::resolve_alias(*args).and_then(|args| ctl::run(&args, recover_data)) {
            Ok(text) => say(format_args!("{text}")),
            Err(ctl::CtlError::Incomplete { output }) => {
                say(format_args!("{output}"));
                ExitCode::from(file_tools::EXIT_INCOMPLETE)
            }
            Err(error) => fail(1, &error),
        },
        Command::Tool(args) => file_tools::run(&args),
        Command::Health(args) => Target::parse(&args.url, &args.trust.trust())
            .and_then(|target| check(&target))
            .map_or_else(|error| fail(1, &error), |()| ExitCode::SUCCESS),
        Command::Version => say(format_args!("flotilla, version {}", env!("CARGO_PKG_VERSION"))),
    }
}

fn recover_data(args: &CtlArgs, command: &ctl::RecoverArgs, data: &Path) -> Result<String, ctl::RecoverDataError> {
    Ok(ctl::text(args, &recover::run(data, command.key_file.as_deref(), command.accept_loss)?))
}

fn serve(args: &ServeArgs, replacement: Option<Replacement>, warnings: Vec<String>) -> ExitCode {
    // The setting outlasts the restart, so it also applies to what the allocator maps first.
    base::compute::disable_huge_pages();
    let unchanged = allocator::restart_with_options().err();
    let (mut config, mut effective) = match Config::load(&args.flags, &args.file) {
        Ok(loaded) => loaded,
        Err(error) => return fail(EXIT_USAGE, &error),
    };
    config.replacement = replacement;
    effective.warnings.extend(warnings);
    match scraper::file::check(&config) {
        Err(error) => fail(EXIT_USAGE, &error),
        Ok(warnings) if args.file.check => {
            up::print_warnings(&warnings);
            say(format_args!("{effective}"))
        }
        Ok(_) => run(args, config, &effective.warnings, unchanged),
    }
}

fn run(args: &ServeArgs, config: Config, warnings: &[String], unchanged: Option<std::io::Error>) -> ExitCode {
    if let Some(Err(error)) = args.supervisor_pid.map(up::die_with_supervisor) {
        return fail(1, &error);
    }
    if let Err(error) = telemetry::init(&config.log, &config.node.name) {
        return fail(1, &error);
    }
    for warning in warnings.iter().cloned().chain(client::system_trust_warning()) {
        tracing::warn!("{warning}");
    }
    if let Some(error) = unchanged {
        tracing::warn!(%error, "cannot set the allocator's options");
    }
    task::check_priorities();
    if config.is_trial() {
        prometheus::trial::give_way(&config);
    }
    task::watch_panics();
    base::ticks::align();
    allocator::return_freed_memory();
    let stop_on = if args.supervisor_pid.is_some() { StopOn::Terminate } else { StopOn::InterruptOrTerminate };
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(error) => return fail(1, &error),
    };
    let sampler = sampler::for_directory(&config.node.data);
    match runtime.block_on(app::run(config, stop_on, sampler)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(1, &error),
    }
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(base::compute::cores());
    }
    builder.enable_all().build()
}

fn say(line: std::fmt::Arguments<'_>) -> ExitCode {
    let written = writeln!(std::io::stdout().lock(), "{line}");
    if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn fail(code: u8, error: &dyn std::error::Error) -> ExitCode {
    // Where standard error is gone there is nobody left to tell.
    let _ = writeln!(std::io::stderr().lock(), "flotilla: {error}");
    ExitCode::from(code)
}
