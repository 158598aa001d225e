//! Deploys, renames and rollbacks while leaders are killed. The judges are the files that tasks write.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_test_support::environment::{binary, isolate};

use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, SOON, short_or_long, within};

/// The hours to which a schedule moves. It is about noon in the project's time zone.
const HOURS: [usize; 4] = [3, 8, 17, 22];

/// A place that a fault can be in.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Script,
    Library,
    Variable,
    Report,
}

const PLACES: [Place; 4] = [Place::Script, Place::Library, Place::Variable, Place::Report];

/// The project's files. All numbers differ from one change to the next.
#[derive(Clone, Debug, Default)]
struct Files {
    /// Adds a number to the results.
    fault: Option<(Place, usize)>,
    /// Comments in the scripts, which change no result.
    comments: [usize; 2],
    /// The current and the former suffix of the workflow `sales`, and of its last task.
    names: [(usize, Option<usize>); 2],
    hour: usize,
}

struct Model {
    cluster: Cluster,
    seed: Seed,
    files: Files,
    zone: String,
    /// The number of days that have run, and those that ran with a fault.
    days: usize,
    spoiled: BTreeSet<usize>,
    story: Vec<String>,
}

/// Runs `apply` on a folder, and kills the leader after a delay. Returns whether it succeeded.
fn apply_and_kill(cluster: &mut Cluster, folder: &Path, delay: Duration) -> bool {
    let (leader, mut command) = (cluster.await_leader(), Command::new(binary()));
    let nodes = Vec::from_iter(cluster.nodes.iter().map(|node| node.address().to_string()));
    isolate(&mut command, cluster.folder()).env("QUORATE_ADDR", nodes.join(","));
    command.args(["apply", "-R"]).arg(folder).stdout(Stdio::null()).stderr(Stdio::null());
    let mut apply = command.spawn().unwrap();
    std::thread::sleep(delay);
    cluster.nodes[leader].kill();
    let has_succeeded = apply.wait().unwrap().success();
    cluster.await_leader_other_than(leader);
    cluster.nodes[leader].restart();
    has_succeeded
}

impl Model {
    fn project(&self) -> PathBuf {
        self.cluster.folder().join("project")
    }

    fn sales(&self) -> String {
        format!("sales{}", self.files.names[0].0)
    }

    fn cli(&mut self, words: &str) -> String {
        self.story.push(words.to_owned());
        let ran = self.cluster.try_cli(&format!("quorate {words}"));
        let [out, err] = [ran.stdout, ran.stderr].map(|it| String::from_utf8(it).unwrap());
        assert!(ran.status.success(), "{out}{err}{}", self.explain());
        out
    }

    fn explain(&self) -> String {
        format!("\n{}\nrepeat with {}", self.story.join("\n"), self.seed.repeat())
    }

    fn write(&self) {
        let Files { fault, comments: [first, second], names, hour } = &self.files;
        let [script, library, variable, report] =
            PLACES.map(|place| fault.filter(|it| it.0 == place).map_or(0, |it| it.1));
        let [workflow, task] =
            [("sales", names[0].1), ("load", names[1].1)].map(|(name, former)| {
                former.map(|it| format!("renamed_from: {name}{it}")).unwrap_or_default()
            });
        let (out, zone, sales) = (self.cluster.folder().display(), &self.zone, self.sales());
        let note = |task: &str| format!("echo {task} $DS >> {out}/executions");
        let sales = format!(
            "name: {sales}\n{workflow}\nschedule: 0 {hour} * * *\nfiles: [library.sh]\n\
             env: {{DS: '${{{{ ds }}}}'}}\ntasks:\n\
             - id: extract\n  run: |\n    : {first}\n    {}\n    . ./library.sh\n    \
             echo n=$(($(date -d $DS +%-j) + {script} + LIBRARY)) >> $QUORATE_OUTPUT\n\
             - id: load{}\n  {task}\n  needs: extract\n  \
             env: {{N: '${{{{ tasks.extract.outputs.n }}}}', FEE: '${{{{ vars.fee }}}}'}}\n  \
             run: {}; echo $((N + FEE)) > {out}/sales-$DS\n",
            note("extract"),
            names[1].0,
            note("load")
        );
        // The report keeps the first name of the workflow that it reads.
        let report = format!(
            "schedule: 0 23 * * *\nenv: {{DS: '${{{{ ds }}}}'}}\ntasks:\n\
             - {{id: ready, wait: {{workflow: sales0, logical_time: same_day, timeout: 1m}}}}\n\
             - id: sum\n  needs: ready\n  run: |\n    : {second}\n    {}\n    \
             echo $(($(cat {out}/sales-$DS) * 2 + {report})) > {out}/report-$DS\n",
            note("sum")
        );
        let project = format!("name: shop\ntimezone: {zone}\nvariables: {{fee: '{variable}'}}\n");
        let library = format!("LIBRARY={library}\n");
        let names =
            ["sales.quorate.yaml", "report.quorate.yaml", "quorate.project.yaml", "library.sh"];
        fs::create_dir_all(self.project()).unwrap();
        for (name, text) in names.into_iter().zip([sales, report, project, library]) {
            fs::write(self.project().join(name), text).unwrap();
        }
    }

    /// Returns the id of the newest deploy.
    fn deploy(&mut self) -> String {
        self.write();
        self.story.push(format!("{:?}", self.files));
        let (project, delay) = (self.project(), Duration::from_millis(self.seed.below(300) as u64));
        if self.seed.below(5) > 0 || !apply_and_kill(&mut self.cluster, &project, delay) {
            self.cli(&format!("apply -R {}", project.display()));
        }
        self.cluster.client.list("/v1/deploys")[0]["id"].to_string()
    }

    fn run_day(&mut self) {
        self.days += 1;
        for workflow in [self.sales(), "report".to_owned()] {
            self.cli(&format!("backfill {workflow} --from {0} --to {0} --wait", day(self.days)));
        }
        self.spoiled.extend(self.files.fault.map(|_| self.days));
    }

    /// Deploys a change that keeps the results, and may roll it back.
    fn good_deploy(&mut self) {
        let (before, number, which) = (self.files.clone(), self.story.len(), self.seed.below(2));
        let kind = self.seed.below(3);
        match kind {
            0 => self.files.comments[which] = number,
            1 => self.files.names[which] = (number, Some(before.names[which].0)),
            _ => {
                self.files.hour =
                    self.seed.shuffled(&HOURS).into_iter().find(|it| *it != before.hour).unwrap()
            }
        }
        let id = self.deploy();
        if self.seed.below(3) == 0 {
            self.run_day();
            self.cli(&format!("rollback {id}{}", if kind == 0 { " --keep-results" } else { "" }));
            self.files = before;
        }
        self.check_one_time_today();
    }

    /// Deploys a fault, runs some days with it, and takes it back in one of four ways.
    fn faulty_deploy(&mut self) {
        let place = PLACES[self.seed.below(PLACES.len())];
        let name = if place == Place::Report { "report".to_owned() } else { self.sales() };
        let good = self.cluster.client.get(&format!("/v1/workflows/{name}"))["version"].clone();
        self.files.fault = Some((place, 1_000 + self.story.len()));
        let id = self.deploy();
        self.run_day();
        let way = self.seed.below(4);
        if way >= 2 && self.seed.below(2) == 0 {
            self.good_deploy();
            self.run_day();
        }
        self.files.fault = None;
        match way {
            0 => _ = self.cli(&format!("rollback {id}")),
            1 if place != Place::Variable => _ = self.cli(&format!("restore {name} {good}")),
            2 if matches!(place, Place::Script | Place::Report) => {
                self.files.comments = [self.story.len(); 2];
                self.deploy();
                self.cli(&format!("repair --made-by {id} --wait"));
            }
            _ => _ = self.deploy(),
        }
    }

    fn check_one_time_today(&self) {
        let today = jiff::Timestamp::now().in_tz(&self.zone).unwrap().date();
        let past =
            self.cluster.client.list(&format!("/v1/workflows/{}/dates?from={today}", self.sales()));
        let expected = if past.is_empty() { today } else { today.tomorrow().unwrap() };
        // The leader plans a changed schedule a moment after the deploy.
        let is_planned = within(SOON, || {
            let schedule = self.cluster.client.get(&format!("/v1/schedules/{}", self.sales()));
            let next: jiff::Timestamp = schedule["next"]["at"].as_str()?.parse().unwrap();
            (next.in_tz(&self.zone).unwrap().date() == expected).then_some(())
        });
        assert!(past.len() <= 1 && is_planned.is_some(), "{past:?}{}", self.explain());
    }

    fn check_tables(&self) {
        let read = |name: &str| fs::read_to_string(self.cluster.folder().join(name)).unwrap();
        let executions = read("executions");
        for number in 1..=self.days {
            let (day, story) = (day(number), self.explain());
            let tables = ["sales", "report"].map(|table| read(&format!("{table}-{day}")));
            assert_eq!(tables, [number, number * 2].map(|it| format!("{it}\n")), "{day}{story}");
            if !self.spoiled.contains(&number) {
                assert_eq!(executions.matches(&day).count(), 3, "{day} was sound{story}");
            }
        }
    }
}

/// Returns a day of 2024 by its number, from 1.
fn day(number: usize) -> String {
    jiff::civil::date(2024, 1, 1)
        .with()
        .day_of_year(number.try_into().unwrap())
        .build()
        .unwrap()
        .to_string()
}

#[test]
fn one_repair_after_random_deploys_equals_a_rebuild_and_repeats_no_sound_date() {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..Options::default() });
    cluster.start_worker("worker", &[]);
    let zone = format!("Etc/GMT{:+}", jiff::Timestamp::now().in_tz("UTC").unwrap().hour() - 12);
    let (files, seed) = (Files { hour: HOURS[0], ..Files::default() }, Seed::choose());
    let (days, spoiled, story) = Default::default();
    let mut model = Model { cluster, seed, files, zone, days, spoiled, story };
    model.deploy();
    model.run_day();
    for round in 0..short_or_long(10, 80) {
        if round == 0 || model.seed.below(2) == 0 {
            model.faulty_deploy();
        } else {
            model.good_deploy();
        }
        model.run_day();
    }
    let (sales, last) = (model.sales(), day(model.days));
    model.cli(&format!("repair {sales} --from {} --to {last} --downstream --wait", day(1)));
    model.check_tables();
}

#[test]
fn large_deploy_is_whole_after_a_failover() {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..Options::default() });
    let (folder, count) = (cluster.folder().join("project"), short_or_long(1_200, 10_000));
    fs::create_dir(&folder).unwrap();
    let (mut seed, mut took) = (Seed::choose(), Duration::ZERO);
    for version in 1..=short_or_long(3, 6) {
        fs::write(folder.join("quorate.project.yaml"), format!("pools: {{shared: {version}}}"))
            .unwrap();
        for number in 0..count {
            fs::write(
                folder.join(format!("w{number}.quorate.yaml")),
                format!("run: echo {version}"),
            )
            .unwrap();
        }
        let (begun, apply) =
            (std::time::Instant::now(), format!("quorate apply -R {}", folder.display()));
        if version == 1 {
            cluster.run_cli(&apply);
            took = begun.elapsed();
            continue;
        }
        let delay = took * u32::try_from(30 + seed.below(70)).unwrap() / 100;
        let has_succeeded = apply_and_kill(&mut cluster, &folder, delay);
        let stored = |cluster: &Cluster| {
            let workflows = cluster.client.list("/v1/workflows");
            assert_eq!(workflows.len(), count);
            let slots = cluster.client.get("/v1/pools/shared")["slots"].as_u64();
            BTreeSet::from_iter(
                workflows.iter().map(|it| it["version"].as_u64()).chain([slots]).flatten(),
            )
        };
        let found = stored(&cluster);
        assert!(
            found == [version].into() || !has_succeeded && found == [version - 1].into(),
            "{found:?}"
        );
        cluster.run_cli(&apply);
        assert_eq!(stored(&cluster), [version].into());
        assert_eq!(cluster.client.list("/v1/deploys").len() as u64, version);
    }
}
