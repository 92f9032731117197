//! `--execute --plan TOKEN`: makes a command give up only what its dry run has shown.
//!
//! Such a command computes what would be lost each time it runs, and that can grow between the dry
//! run and `--execute`: a replica starts, or more objects are missing. So the dry run prints a
//! token that names the losses, and the command proceeds only if it computes the same token again.
//!
//! A command passes its losses to `Confirmation::review`, acts if `Plan::is_confirmed`, and ends
//! with `Plan::print`.

use clap::Args;
use serde_json::Value;

use super::arguments::Broker;
use super::{Failure, shell_word};
use thalweg_base::crc::crc32c;

/// A longer token is replaced by a digest, so that the command can still be copied.
const READABLE_BYTES_MAX: usize = 100;

/// The flags of a command whose loss can grow after its dry run.
#[derive(Args, Clone, Debug, Default)]
pub struct Confirmation {
    /// Give up what the dry run has shown. Needs --plan: the dry run prints the whole command.
    #[arg(long)]
    pub execute: bool,
    /// What the dry run has shown. If the loss is another one by now, nothing is changed.
    #[arg(long, value_name = "TOKEN", requires = "execute")]
    #[arg(allow_hyphen_values = true)]
    pub plan: Option<String>,
}

/// What a command would give up now, compared with what the user has confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Empty if there is nothing to give up.
    token: String,
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    DryRun,
    /// `--plan` names these losses, or `--execute` has found none.
    Confirmed,
    /// `--execute` lacks `--plan`.
    Unnamed,
    /// `--plan` names other losses.
    Changed,
}

impl Confirmation {
    /// Compares `losses` with `--plan`. Each is a word such as `orders-0@100`, which must differ
    /// whenever more would be lost. Their order does not matter.
    pub(crate) fn review(&self, losses: impl IntoIterator<Item = String>) -> Plan {
        let token = token_of(Vec::from_iter(losses));
        let verdict = match &self.plan {
            _ if !self.execute => Verdict::DryRun,
            _ if token.is_empty() => Verdict::Confirmed,
            None => Verdict::Unnamed,
            Some(named) if *named == token => Verdict::Confirmed,
            Some(_) => Verdict::Changed,
        };
        Plan { token, verdict }
    }
}

impl Plan {
    /// Returns true if the command may give up the reviewed losses, and no others.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.verdict == Verdict::Confirmed
    }

    /// Prints the command's result. If the plan is not confirmed, the command that confirms it
    /// follows. The object `json` gets the fields `executed`, and then `plan` and `command`.
    ///
    /// # Errors
    /// `--execute` was given without the token of this plan.
    pub(crate) fn print(
        &self,
        broker: &Broker,
        mut text: String,
        mut json: Value,
    ) -> Result<(), Failure> {
        json["executed"] = self.is_confirmed().into();
        if !self.is_confirmed() && !self.token.is_empty() {
            let typed = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
            let command = confirming_command(typed, &self.token);
            text += &format!("\nNothing was changed. To proceed, run:\n  {command}");
            json["plan"] = self.token.as_str().into();
            json["command"] = command.into();
        }
        broker.print(text, json)?;
        let why = match self.verdict {
            Verdict::DryRun | Verdict::Confirmed => return Ok(()),
            Verdict::Unnamed => "--execute needs --plan",
            Verdict::Changed => "the plan is no longer the one that --plan names",
        };
        Err(Failure::failed(format!(
            "{why}, so nothing was changed; check what would be lost now, and repeat the command \
             with --execute --plan {}",
            shell_word(&self.token)
        )))
    }
}

fn token_of(mut losses: Vec<String>) -> String {
    losses.sort_unstable();
    let readable = losses.join(",");
    if readable.len() <= READABLE_BYTES_MAX {
        return readable;
    }
    format!("{}-{:08x}", losses.len(), crc32c(readable.as_bytes()))
}

/// Returns the command line `typed` with `--execute --plan TOKEN`, in place of any earlier ones.
fn confirming_command(typed: impl IntoIterator<Item = String>, token: &str) -> String {
    let mut typed = typed.into_iter().peekable();
    let mut words = Vec::new();
    // The words after `--` are no flags.
    while let Some(word) = typed.next_if(|word| word != "--") {
        if word == "--plan" {
            typed.next();
        } else if word != "--execute" && !word.starts_with("--plan=") {
            words.push(word);
        }
    }
    words.extend(["--execute", "--plan", token].map(str::to_owned));
    words.extend(typed);
    Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn review(execute: bool, plan: Option<&str>, losses: &[&str]) -> Plan {
        let plan = plan.map(str::to_owned);
        Confirmation { execute, plan }.review(losses.iter().map(|it| (*it).to_owned()))
    }

    #[test]
    fn only_the_token_of_the_same_losses_confirms_a_plan() {
        let shown = review(false, None, &["b@2", "a@1"]);
        let verdict = |losses| review(true, Some(&shown.token), losses).verdict;

        assert_eq!(shown.token, "a@1,b@2");
        assert_eq!(shown.verdict, Verdict::DryRun);
        assert_eq!(verdict(&["a@1", "b@2"]), Verdict::Confirmed);
        assert_eq!(verdict(&["a@1", "b@3"]), Verdict::Changed);
        assert_eq!(verdict(&["a@1", "b@2", "c@1"]), Verdict::Changed);
    }

    #[test]
    fn a_bare_execute_passes_only_if_there_is_nothing_to_give_up() {
        assert_eq!(review(true, None, &["a@1"]).verdict, Verdict::Unnamed);
        assert_eq!(review(true, None, &[]).verdict, Verdict::Confirmed);
    }

    #[test]
    fn many_losses_get_a_short_token_that_depends_on_each() {
        let losses = |last: i32| (0..999).chain([last]).map(|it| format!("t-{it}@5"));

        let [shown, grown] = [1000, 1001].map(|last| token_of(losses(last).collect()));

        assert_eq!(shown.len(), "1000-01234567".len(), "{shown}");
        assert_ne!(shown, grown);
    }

    #[test]
    fn the_printed_command_keeps_the_other_words_and_has_one_token() {
        let command = |typed: &str| confirming_command(typed.split('|').map(str::to_owned), "a@1");

        for typed in ["t|x", "t|--execute|x", "t|--plan|b|x", "t|x|--plan=b"] {
            assert_eq!(command(typed), "t x --execute --plan a@1");
        }
        assert_eq!(command("t|it's"), r"t 'it'\''s' --execute --plan a@1");
        assert_eq!(command("t|--|--plan"), "t --execute --plan a@1 -- --plan");
    }
}
