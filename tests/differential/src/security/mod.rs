//! Compares authentication and authorization, on brokers with SASL and the StandardAuthorizer.
//!
//! A seed determines the ACLs of all users (`acls`) and a list of cases (`requests`), each a
//! request by one user. Only what depends on authorization is compared (`answer`). Fixed `scripts`
//! compare logins and the requests that manage ACLs, credentials and quotas. With `--table`, every
//! request type is instead sent with each of a fixed list of rights (`table`).
//!
//! Requests are JSON values with the field names of Kafka's message definitions (`schema`). To add
//! an API, add a function in `requests/` and a line in its table.

mod acls;
mod answer;
mod case;
mod codec;
mod fixture;
mod jar;
mod player;
mod report;
mod requests;
mod schema;
mod scripts;
mod table;

use std::ops::Range;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use thalweg_base::random::Random;

use crate::Arguments;
use crate::broker::{Brokers, Shape};
use crate::sequences::draw::pick;
use acls::{Acl, USERS};
use case::{ADMIN, Case, Choices, Generator, generator};
use player::{Played, Player, password};
use report::{Coverage, Report};
use schema::Schemas;
pub use table::Extent;

const DEFAULT_SEEDS: Range<u64> = 0..28;
/// How many cases of each generator a seed has.
const CASES_PER_GENERATOR: usize = 3;
const COMBINATIONS_MIN: usize = 5000;

/// Settings of both brokers. Members of the fixture never time out.
const SETTINGS: &[&str] = &[
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    // Kafka's controller and inter-broker connections have no login.
    "super.users=User:admin;User:ANONYMOUS",
    "connections.max.reauth.ms=3600000",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=\
     org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "group.consumer.max.session.timeout.ms=3600000",
    "group.consumer.session.timeout.ms=3600000",
    "group.share.max.session.timeout.ms=3600000",
    "group.share.session.timeout.ms=3600000",
    "group.streams.max.session.timeout.ms=3600000",
    "group.streams.session.timeout.ms=3600000",
];

/// Kafka would otherwise delay each change of metadata by 25 ms.
const KAFKA_SETTING: &str = "controller.quorum.append.linger.ms=0";

/// Returns whether a seed is played with `allow.everyone.if.no.acl.found=true`.
fn allows_everyone(seed: u64) -> bool {
    seed % 4 == 3
}

/// Runs the comparison on up to two pairs of brokers at once, and returns whether it passed.
pub fn run(arguments: &Arguments, now: i64) -> Result<bool, String> {
    let schemas = Schemas::load(&arguments.loadgen)?;
    if let Some(extent) = arguments.table {
        return run_table(arguments, extent, &schemas, now);
    }
    let seeds = arguments.chosen_seeds().unwrap_or(DEFAULT_SEEDS.collect());
    let report = Mutex::new(Report::new(arguments.show_answers));
    let run_pair = |allow_everyone: bool| {
        let seeds = seeds
            .iter()
            .filter(|it| allows_everyone(**it) == allow_everyone);
        let has_scripts = !allow_everyone && arguments.seeds.is_none();
        let seeds = Vec::from_iter(seeds.copied());
        if (seeds.is_empty() && !has_scripts)
            || (allow_everyone && arguments.running_kafka.is_some())
        {
            return Ok(true);
        }
        let mut brokers = start(arguments, allow_everyone)?;
        Pair::new(&brokers, &schemas, &report, &arguments.only, now).run(has_scripts, &seeds)?;
        Ok::<_, String>(brokers.iter_mut().all(Brokers::survived))
    };
    let (strict, permissive) = thread::scope(|scope| {
        let permissive = scope.spawn(|| run_pair(true));
        (
            run_pair(false),
            permissive.join().expect("cases do not panic"),
        )
    });
    let coverage = match arguments.seeds.is_none() && arguments.only.is_empty() {
        true => Coverage::Full(COMBINATIONS_MIN),
        false => Coverage::Any,
    };
    let report = report.into_inner().map_err(|error| error.to_string())?;
    Ok(strict? & permissive? & report.conclude(coverage))
}

fn run_table(
    arguments: &Arguments,
    extent: Extent,
    schemas: &Schemas,
    now: i64,
) -> Result<bool, String> {
    let (rows, columns) = (table::rows(extent, schemas)?, table::columns(extent));
    let report = Mutex::new(Report::new(arguments.show_answers));
    let mut brokers = start(arguments, false)?;
    let mut pair = Pair::new(&brokers, schemas, &report, &arguments.only, now);
    let started = Instant::now();
    pair.create_fixture()?;
    for column in &columns {
        pair.run_column(column, &rows)?;
    }
    let (height, width, elapsed) = (rows.len(), columns.len(), started.elapsed());
    println!("{height} requests by {width} users played in {elapsed:.0?}");
    let coverage = match arguments.only.is_empty() {
        true => Coverage::Outcomes,
        false => Coverage::Any,
    };
    let report = report.into_inner().map_err(|error| error.to_string())?;
    Ok(brokers.iter_mut().all(Brokers::survived) & report.conclude(coverage))
}

/// Starts Kafka and Thalweg.
fn start(arguments: &Arguments, allow_everyone: bool) -> Result<[Brokers; 2], String> {
    let users = USERS.iter().chain(&[ADMIN]);
    let users = users.map(|user| format!(" user_{user}=\"{}\"", password(user)));
    let mut settings = Vec::from_iter(SETTINGS.iter().map(|it| it.to_string()));
    settings.push(format!("allow.everyone.if.no.acl.found={allow_everyone}"));
    settings.push(format!(
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required{};",
        users.collect::<String>()
    ));
    let name = if allow_everyone {
        "allow-everyone"
    } else {
        "strict"
    };
    let folder = arguments.folder.join(name);
    let overrides = settings
        .iter()
        .flat_map(|it| ["--override", it])
        .map(str::to_string);
    let flags = Vec::from_iter(overrides.chain(arguments.thalweg_flags.clone()));
    let ours = Brokers::thalweg(&arguments.thalweg, &folder, Shape::WithSasl, &flags)?;
    settings.push(KAFKA_SETTING.to_string());
    settings.extend(arguments.kafka_settings.clone());
    let kafka = match arguments.running_kafka {
        Some(address) => Brokers::running_kafka(address),
        None => Brokers::kafka(&arguments.loadgen, &folder, Shape::WithSasl, &settings)?,
    };
    Ok([kafka, ours])
}

/// Kafka and Thalweg with the same settings.
struct Pair<'a> {
    players: [Player<'a>; 2],
    schemas: &'a Schemas,
    report: &'a Mutex<Report>,
    /// If not empty, only cases whose `Api name` contains one of these are played.
    only: &'a [String],
    /// The time of the last case.
    time: i64,
}

impl<'a> Pair<'a> {
    fn new(
        brokers: &[Brokers; 2],
        schemas: &'a Schemas,
        report: &'a Mutex<Report>,
        only: &'a [String],
        time: i64,
    ) -> Self {
        let addresses = brokers.each_ref().map(Brokers::sasl_address);
        Self {
            players: addresses.map(|it| Player::new(it, schemas)),
            schemas,
            report,
            only,
            time,
        }
    }

    fn create_fixture(&mut self) -> Result<(), String> {
        let fixture = self.fixed(&generator("Metadata", "fixture", fixture::create), 0);
        self.play("fixture", &[], &[fixture])
    }

    fn run(&mut self, has_scripts: bool, seeds: &[u64]) -> Result<(), String> {
        let started = Instant::now();
        self.create_fixture()?;
        for script in scripts::generators().into_iter().filter(|_| has_scripts) {
            for version in self.schemas.request(script.api).versions.clone() {
                let case = self.fixed(script, version);
                if self.is_chosen(&case) {
                    self.play("script", &[], &[case])?;
                }
            }
        }
        for seed in seeds {
            self.run_seed(*seed)?;
        }
        println!("{} seeds played in {:.0?}", seeds.len(), started.elapsed());
        Ok(())
    }

    fn is_chosen(&self, case: &Case) -> bool {
        let name = format!("{} {} {}", case.api, case.version, case.name);
        self.only.is_empty() || self.only.iter().any(|part| name.contains(part))
    }

    fn fixed(&mut self, of: &Generator, version: i16) -> Case {
        self.time += 1;
        let choices = Choices::Random(Random::with_seed(0));
        Case::new(of, version, ADMIN, self.time, choices)
    }

    /// Returns the case that replaces all ACLs.
    fn setting(&mut self, acls: &[Acl]) -> Case {
        let mut case = self.fixed(&generator("CreateAcls", "replacing all", |_| {}), 3);
        fixture::set_acls(&mut case, acls);
        case
    }

    fn run_column(&mut self, column: &table::Column, rows: &[table::Row]) -> Result<(), String> {
        let mut cases = vec![self.setting(&column.acls)];
        for row in rows {
            self.time += 1;
            cases.extend(Some(row.case(self.time)).filter(|it| self.is_chosen(it)));
        }
        self.play(&column.name, &column.acls, &cases)
    }

    fn run_seed(&mut self, seed: u64) -> Result<(), String> {
        let mut random = Random::with_seed(seed);
        let acls = acls::draw(&mut random, allows_everyone(seed));
        let mut cases = vec![self.setting(&acls)];
        for generator in requests::generators().repeat(CASES_PER_GENERATOR) {
            let versions = Vec::from_iter(self.schemas.request(generator.api).versions.clone());
            let first = if random.one_in(3) {
                versions.len() - 1
            } else {
                0
            };
            let version = pick(&mut random, &versions[first..]);
            let user = pick(&mut random, &USERS);
            self.time += 1;
            let choices = Choices::Random(random.fork(0));
            let case = Case::new(generator, version, user, self.time, choices);
            if self.is_chosen(&case) {
                cases.push(case);
            }
        }
        self.play(&format!("seed {seed}"), &acls, &cases)
    }

    /// Plays the cases on both brokers at once, and compares the answers.
    fn play(&mut self, origin: &str, acls: &[Acl], cases: &[Case]) -> Result<(), String> {
        let play_all = |side: &str, player: &mut Player<'_>| {
            let played: Result<Vec<Vec<Played>>, _> =
                cases.iter().map(|it| player.play(it)).collect();
            played.map_err(|why| format!("{origin}, {} on {side}: {why}", cases[0].name))
        };
        let [kafka, ours] = &mut self.players;
        let (kafka, ours) = thread::scope(|scope| {
            let kafka = scope.spawn(|| play_all("Kafka", kafka));
            let ours = play_all("Thalweg", ours);
            (kafka.join().expect("cases do not panic"), ours)
        });
        let mut report = self.report.lock().map_err(|error| error.to_string())?;
        for (case, (kafka, ours)) in cases.iter().zip(kafka?.iter().zip(&ours?)) {
            report.add(origin, acls, case, [kafka, ours]);
        }
        Ok(())
    }
}
