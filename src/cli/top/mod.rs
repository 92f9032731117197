//! `thalweg top`: the console's figures in the terminal.
//!
//! `api` reads the console's API, `view` has what the user has selected, `columns` and `render`
//! make the text, and `live` redraws it.

mod api;
pub(crate) mod columns;
mod live;
mod render;
mod view;

use std::io::IsTerminal;

use clap::Args;
use thalweg_client::Connector;
use thalweg_server::http::servers::DEFAULT_ADDRESS;

use crate::arguments::Output;
use crate::{Failure, print_line};
use api::Api;
use columns::Section;
use view::View;

/// Flags of every command that reads the console's API.
#[derive(Args, Clone, Debug)]
pub struct ConsoleFlags {
    /// The console of any node, as 'thalweg serve' prints it.
    #[arg(long, value_name = "URL", default_value = DEFAULT_ADDRESS)]
    #[arg(env = "THALWEG_CONSOLE_URL", hide_env_values = true)]
    console: String,
    /// Send the password to a console on another host even without TLS.
    #[arg(long)]
    allow_plaintext_login: bool,
}

impl ConsoleFlags {
    pub(crate) fn connect(&self, connector: &Connector) -> Result<Api, Failure> {
        let security = connector.security.clone();
        Api::connect(&self.console, security, self.allow_plaintext_login)
    }
}

/// Flags of `top`.
#[derive(Args, Clone, Debug)]
pub struct Top {
    #[command(flatten)]
    console: ConsoleFlags,
    /// Print the figures once. This is the default without a terminal.
    #[arg(long)]
    once: bool,
    /// Show only this list.
    #[arg(long, value_enum, value_name = "LIST")]
    only: Option<Section>,
    /// Show only topics, groups and clients whose names contain this text.
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// The most rows of each list, with --once.
    #[arg(long, value_name = "N", default_value = "20")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1_000))]
    limit: u16,
    /// Output format; json prints the API's responses once.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    output: Output,
}

/// Shows the figures until the user quits, or once.
///
/// # Errors
/// No console responds at the start, or it refuses the login.
pub fn run(top: Top, connector: &Connector) -> Result<(), Failure> {
    let mut api = top.console.connect(connector)?;
    let view = View::new(top.only, top.filter.unwrap_or_default());
    let snapshot = api.snapshot(&view, top.limit.into())?;
    let has_terminal = std::io::stdin().is_terminal()
        && std::io::stdout().is_terminal()
        && std::env::var_os("TERM").is_none_or(|name| name != "dumb");
    match top.output {
        Output::Json => print_line(snapshot),
        Output::Text if top.once || !has_terminal => print_line(render::once(&snapshot, &view)),
        Output::Text => live::run(api, view, snapshot),
    }
}
