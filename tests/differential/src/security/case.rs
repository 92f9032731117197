//! A case: the steps that are played on both brokers, and the builder that generators use.

use serde_json::Value;
use thalweg_base::random::Random;

use super::answer::Detail;
use super::fixture::{MISSING, NAMES};
use crate::sequences::draw::{below, pick};

/// The super user.
pub const ADMIN: &str = "admin";
/// In place of a user: the connection that the last `Step::Connect` opened, which has no login.
pub const NO_LOGIN: &str = "no login";

pub enum Step {
    Call(Call),
    /// Repeats the call until the response, as JSON, contains the text.
    Until(Call, String),
    /// Waits until the broker has applied all earlier metadata changes.
    Barrier,
    Connect,
    /// Closes a user's connection. That user's next call logs in again.
    Disconnect(&'static str),
    /// Sends a SASL token as a bare frame, as clients do after SaslHandshake version 0.
    Token(&'static str),
}

pub struct Call {
    pub label: String,
    pub user: &'static str,
    pub api: &'static str,
    pub version: i16,
    /// The request. A string `$Field` stands for that field of the previous response.
    pub body: Value,
    pub detail: Detail,
}

/// A function that adds the steps of one kind of case.
pub struct Generator {
    pub api: &'static str,
    pub name: &'static str,
    pub generate: fn(&mut Case),
}

pub const fn generator(
    api: &'static str,
    name: &'static str,
    generate: fn(&mut Case),
) -> Generator {
    Generator {
        api,
        name,
        generate,
    }
}

/// The source of a generator's choices.
pub enum Choices {
    Random(Random),
    /// The form with this number: it names all resources, and takes that item of each other choice.
    Form(usize),
}

pub struct Case {
    pub api: &'static str,
    pub name: &'static str,
    pub version: i16,
    pub user: &'static str,
    /// A time in milliseconds since 1970 that is later than that of every earlier case.
    pub time: i64,
    choices: Choices,
    pub steps: Vec<Step>,
}

impl Case {
    pub fn new(
        of: &Generator,
        version: i16,
        user: &'static str,
        time: i64,
        choices: Choices,
    ) -> Self {
        let mut case = Self {
            api: of.api,
            name: of.name,
            version,
            user,
            time,
            choices,
            steps: Vec::new(),
        };
        (of.generate)(&mut case);
        case
    }

    /// Adds the request under test.
    pub fn send(&mut self, body: Value) {
        self.send_with("request", Detail::Decisions, body);
    }

    pub fn send_with(&mut self, label: &str, detail: Detail, body: Value) {
        self.call(self.user, (self.api, self.version), label, detail, body);
    }

    /// Adds a request of the super user that shows whether the request under test had an effect.
    pub fn observe(&mut self, api: (&'static str, i16), detail: Detail, body: Value) {
        self.call(ADMIN, api, "effect", detail, body);
    }

    /// Adds a request of the super user whose response is not compared.
    pub fn prepare(&mut self, api: (&'static str, i16), body: Value) {
        self.call(ADMIN, api, "preparation", Detail::Nothing, body);
    }

    pub fn call(
        &mut self,
        user: &'static str,
        (api, version): (&'static str, i16),
        label: &str,
        detail: Detail,
        body: Value,
    ) {
        let label = label.to_string();
        let call = Call {
            label,
            user,
            api,
            version,
            body,
            detail,
        };
        self.steps.push(Step::Call(call));
    }

    /// Repeats the last call until its response, as JSON, contains `text`.
    pub fn until(&mut self, text: &str) {
        let Some(Step::Call(call)) = self.steps.pop() else {
            panic!("no call to repeat");
        };
        self.steps.push(Step::Until(call, text.to_string()));
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        match &mut self.choices {
            Choices::Random(random) => random.one_in(count),
            Choices::Form(form) => *form % 2 == 1,
        }
    }

    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        match &mut self.choices {
            Choices::Random(random) => pick(random, items),
            Choices::Form(form) => items[*form % items.len()],
        }
    }

    /// Draws one to three different items.
    pub fn some<T: Copy>(&mut self, items: &[T]) -> Vec<T> {
        let mut rest = items.to_vec();
        let Choices::Random(random) = &mut self.choices else {
            return rest;
        };
        let count = 1 + below(random, rest.len().min(3));
        let take = |_| rest.swap_remove(below(random, rest.len()));
        (0..count).map(take).collect()
    }

    /// Draws the name of a resource that may be missing.
    pub fn resource(&mut self) -> &'static str {
        self.resources()[0]
    }

    /// Draws the names of one to three resources that may be missing.
    pub fn resources(&mut self) -> Vec<&'static str> {
        self.some(&[&NAMES[..], &MISSING].concat())
    }

    /// Draws resources, and returns an array with an `element` for each.
    pub fn each(&mut self, element: impl Fn(&'static str) -> Value) -> Value {
        self.resources().into_iter().map(element).collect()
    }

    /// Like `each`, but sometimes returns null, which stands for all.
    pub fn each_or_all(&mut self, element: impl Fn(&'static str) -> Value) -> Value {
        if self.one_in(3) {
            Value::Null
        } else {
            self.each(element)
        }
    }
}
