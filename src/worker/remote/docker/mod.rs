//! The `docker` task kind: a container, run through the `docker` or `podman` program.
//!
//! The container has the job's name, so a second one cannot be created. It is created stopped, and
//! is started once its id is committed. Only this worker can reach it, so the job is pinned.
//!
//! An engine starts a finished container again if asked, and does not record why one ended. Marker
//! files in the job's workspace, which the container cannot see, supply both facts to later agents.

mod access;
mod choice;
mod cli;
mod create;
mod stop;

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::workflow::WorkKind;
use quorate_raft::platform;
use serde::Deserialize as _;
use tokio::time::{Instant, sleep, timeout};

use super::{
    End, Engine, Fault, Found, Handle, Job, JobContext, Listed, Site, Stream, Traits, ssh,
};
use access::Mount;
use choice::Programs;
use cli::{Cli, Failure, JOB_LABEL, State};
use create::{ImageConfig, Params, Pull, Variables};

pub(crate) use create::WORK;

/// The label that holds the cluster's id.
const CLUSTER_LABEL: &str = "quorate.cluster";

/// The timeout of a pull.
const PULL_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The timeout of one wait for a container, which is then repeated. A wait through `ssh://` would
/// not notice for hours that the engine's host has vanished.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// How long, and how often, to look for a container that an earlier agent has begun to create.
const CREATION_MAX: Duration = Duration::from_secs(60);
const CREATION_POLL: Duration = Duration::from_secs(1);

/// The shortest and the longest pause between two readings of a running container's log.
const LOG_PAUSE_MIN: Duration = Duration::from_millis(500);
const LOG_PAUSE_MAX: Duration = Duration::from_secs(8);

/// A pause is at least this many times as long as the last reading, which bounds the CPU time that
/// a large log takes.
const LOG_PAUSE_FACTOR: u32 = 10;

/// The sizes with which a reading of the log copies everything.
const WHOLE_LOG: [usize; 2] = [usize::MAX; 2];

/// How often to try reading the log of a finished container.
const LOG_TRIES_MAX: u32 = 5;

/// The length of the ids that `ps` prints.
const SHORT_ID: usize = 12;

/// The marker that is written before the container is started.
const STARTED: &str = "container-started";

/// The marker that is written before the worker stops the container.
const STOPPED: &str = "container-stopped";

/// The marker of a job that has fallen back to Podman, and of a worker that has had such a job.
const ON_FALLBACK: &str = "container-on-podman";

/// The engine.
pub(super) struct Docker {
    site: Arc<Site>,
    has_first_answered: Arc<AtomicBool>,
}

impl Docker {
    pub(super) fn new(site: &Site) -> Self {
        Self { site: Arc::new(site.clone()), has_first_answered: Arc::default() }
    }
}

#[async_trait]
impl Engine for Docker {
    fn kind(&self) -> &'static str {
        WorkKind::Docker.name()
    }

    fn detect(&self) -> Result<(), String> {
        Programs::find(&self.site).map(drop)
    }

    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String> {
        let params = Params::deserialize(context.params())
            .map_err(|error| format!("invalid parameters for a docker task: {error}"))?;
        let params = Params { folder: context.project().folder.0.clone(), ..params };
        let cli = if context.workspace().directory().join(ON_FALLBACK).exists() {
            choice::named(&self.site, "podman")?
        } else {
            Programs::find(&self.site)?.first
        };
        let (site, has_first_answered) =
            (Arc::clone(&self.site), Arc::clone(&self.has_first_answered));
        Ok(Box::new(Container {
            context,
            site,
            has_first_answered,
            cli,
            params,
            copied: [0; 2],
            log_tries: 0,
        }))
    }

    async fn list(&self, cluster: &str) -> Result<Vec<Listed>, String> {
        let Programs { first, fallback } = Programs::find(&self.site)?;
        let list = async |cli: Cli| {
            let names = cli.list(CLUSTER_LABEL, cluster, "Names").await?;
            let listed = |name: &str| Listed { name: name.to_owned(), place: cli.program.clone() };
            Ok(names.lines().map(listed).collect::<Vec<_>>())
        };
        let listed = list(first).await;
        let fallback = fallback.filter(|_| self.site.dir.join(ON_FALLBACK).exists());
        let Some(fallback) = fallback else { return listed };
        match list(fallback).await {
            Ok(more) => Ok([listed.unwrap_or_default(), more].concat()),
            Err(_) => listed,
        }
    }

    async fn remove_listed(&self, job: &Listed) -> Result<(), String> {
        choice::named(&self.site, &job.place)?.remove(&job.name).await
    }
}

/// One attempt's view of a container.
struct Container {
    context: Arc<JobContext>,
    site: Arc<Site>,
    has_first_answered: Arc<AtomicBool>,
    cli: Cli,
    params: Params,
    /// How many bytes of stdout and of stderr are in this attempt's log.
    copied: [usize; 2],
    log_tries: u32,
}

impl Container {
    fn name(&self) -> &str {
        self.context.name()
    }

    fn marker(&self, name: &str) -> PathBuf {
        self.context.workspace().directory().join(name)
    }

    /// Writes a marker that survives a power failure.
    async fn mark(&self, name: &str) -> Result<(), String> {
        let (path, folder) = (self.marker(name), self.context.workspace().directory().to_owned());
        let write = move || File::create(path).and_then(|_| File::open(folder)?.sync_all());
        let written = platform::blocking(write).await.unwrap_or_else(|error| Err(error.into()));
        written.map_err(|error| format!("cannot write to the job's directory: {error}"))
    }

    /// Selects a program whose engine answers. Returns Docker's error if that is the fallback.
    async fn choose_program(&mut self) -> Result<Option<String>, String> {
        let programs = Programs::find(&self.site)?;
        let (cli, passed_over) = programs.answering(&self.has_first_answered).await?;
        let (marker, is_fallback) = (self.marker(ON_FALLBACK), passed_over.is_some());
        let failed = |error| format!("cannot write to the worker's directory: {error}");
        if is_fallback && !marker.exists() {
            self.context.note("Docker does not answer; using Podman");
            fs::write(self.site.dir.join(ON_FALLBACK), "").map_err(failed)?;
            self.mark(ON_FALLBACK).await?;
        } else if !is_fallback && marker.exists() {
            fs::remove_file(marker).map_err(failed)?;
        }
        self.cli = cli;
        Ok(passed_over)
    }

    async fn share(&self) -> Result<Vec<Mount>, String> {
        let (workspace, params) = (self.context.workspace().clone(), self.params.clone());
        let shared = platform::blocking(move || create::share(&workspace, &params)).await;
        let shared = shared.unwrap_or_else(|error| Err(error.into()));
        shared.map_err(|error| format!("cannot prepare the container's files: {error}"))
    }

    fn host_mounts(&self) -> Result<Vec<Mount>, String> {
        let protected = self.context.services.boundaries.protected(&self.context.namespace());
        let mount =
            |text: &String| access::mount(text, &self.site.settings.container_mounts, &protected);
        self.params.mounts.iter().map(mount).collect()
    }

    /// Checks everything that needs no engine. It is not part of `open`, so that a worker whose
    /// settings have changed can still stop its containers.
    fn check(&self) -> Result<(), String> {
        if self.context.has_secret_in_params() {
            return Err("a secret cannot be used in `docker`, because it would appear on a \
                        command line; pass it through `env`"
                .to_owned());
        }
        if self.params.privileged && !self.site.settings.container_privileged {
            return Err(access::needs_privileges("privileged containers"));
        }
        if self.params.privileged {
            self.context.require_trust("privileged containers")?;
        }
        ssh::check_names(self.context.env())?;
        access::check_image(&self.params.image)?;
        self.host_mounts()?.iter().try_for_each(|mount| mount.flag().map(drop))
    }

    /// Refuses a network that is the host's or another container's, under whichever name.
    async fn check_network(&self) -> Result<(), Fault> {
        let Some(network) = self.params.network.as_deref() else { return Ok(()) };
        let own = ["none", "bridge", "default", "private", "slirp4netns", "pasta"];
        if self.site.settings.container_privileged || own.contains(&network) {
            return Ok(());
        }
        if network != "host" && !network.contains([':', ',', '=']) {
            let driver = self.cli.inspect::<String>(("network", network), "Driver").await;
            if matches!(driver.map_err(before_creation)?.as_str(), "bridge" | "overlay") {
                return Ok(());
            }
        }
        Err(Fault::Refused(access::needs_privileges(&format!("the network {network:?}"))))
    }

    async fn image(&self) -> Result<ImageConfig, Failure> {
        self.cli.inspect(("image", &self.params.image), "Config").await
    }

    /// Pulls the image if the policy asks for it. The creation itself never pulls, because a
    /// credential helper must not see the task's variables.
    async fn pull(&self) -> Result<(), Fault> {
        let Params { image, pull, .. } = &self.params;
        if *pull != Pull::Always {
            match self.image().await {
                Ok(_) => return Ok(()),
                Err(Failure::Unanswered(reason)) => return Err(Fault::Unreachable(reason)),
                Err(Failure::Rejected(_)) if *pull == Pull::Never => {
                    let reason =
                        format!("image {image} is not on this worker, and `pull` is never");
                    return Err(Fault::Refused(reason));
                }
                Err(Failure::Rejected(_)) => {}
            }
        }
        let text = format!("pulling image {image}");
        self.context.note(&text);
        self.context.set_status(&text);
        let command = self.cli.command(&["pull", "--quiet", "--", image]);
        let pulled = self.cli.finish(command, b"", PULL_TIMEOUT).await;
        self.context.set_status("");
        pulled.map(drop).map_err(|failure| Fault::Refused(failure.into()))
    }

    /// Returns the flags of `create` that do not depend on the environment.
    async fn flags(&self) -> Result<Vec<String>, Fault> {
        let is_podman = self.cli.is_podman().await.map_err(before_creation)?;
        // On a host with SELinux, Podman's containers cannot read a mount with the host's label.
        let relabel = if is_podman { ",relabel=private" } else { "" };
        let mut flags = vec![
            "create".to_owned(),
            format!("--name={}", self.name()),
            format!("--label={JOB_LABEL}={}", self.name()),
            format!("--label={CLUSTER_LABEL}={}", self.context.cluster()),
        ];
        // Other log drivers drop lines or cannot be read, and a rotation would shift the offsets.
        flags.extend(["--log-driver=json-file", "--log-opt=max-size=100g"].map(str::to_owned));
        flags.extend(["--pull=never", "--restart=no"].map(str::to_owned));
        flags.extend(stop::FLAGS.map(str::to_owned));
        for mount in self.share().await.map_err(Fault::Refused)? {
            flags.push(mount.flag().map_err(Fault::Refused)? + relabel);
        }
        for mount in self.host_mounts().map_err(Fault::Refused)? {
            flags.push(mount.flag().map_err(Fault::Refused)?);
        }
        flags.extend(self.params.flags(self.context.project().limits));
        Ok(flags)
    }

    /// Starts a container that has never run. Returns an end if it does not start.
    async fn start(&self) -> Result<Option<End>, String> {
        if self.marker(STARTED).exists() {
            // That request may still take effect, and a second one could then run the task again.
            self.cli.remove(self.name()).await?;
            return Ok(Some(End::Lost(
                "the container's start was interrupted, or the machine restarted".to_owned(),
            )));
        }
        // The worker may have restarted with other settings since the container was created.
        let refusal = match self.check() {
            Ok(()) => {
                // An attempt that found the container has staged its files again.
                self.share().await?;
                let _submission = self.context.services.submissions.begin().await;
                self.mark(STARTED).await?;
                match self.cli.run(&[cli::START, "--", self.name()]).await {
                    Ok(_) => return Ok(None),
                    Err(Failure::Unanswered(reason)) => return Err(reason),
                    Err(Failure::Rejected(reason)) => reason,
                }
            }
            Err(reason) => reason,
        };
        if self.cli.state(self.name()).await? != State::Created {
            return Ok(None);
        }
        self.cli.remove(self.name()).await?;
        let needs_shell = !Variables::new(self.context.env(), &self.params).numbered.is_empty();
        let hint = "; a variable with a line break needs /bin/sh in the image";
        let hint = if needs_shell && refusal.contains("/bin/sh") { hint } else { "" };
        Ok(Some(End::Failed(refusal + hint)))
    }

    /// Reads the container's stdout and stderr, and copies new bytes to the log, up to the offsets
    /// in `ends`. Returns the sizes of both streams.
    async fn copy_log(&mut self, ends: [usize; 2]) -> Result<[usize; 2], String> {
        let Self { context, cli, copied: [out, err], .. } = self;
        let mut child = cli.spawn(&mut cli.command(&["logs", "--", context.name()]))?;
        let (mut out, mut err) = (Reading::new(out, ends[0]), Reading::new(err, ends[1]));
        tokio::join!(
            cli::read(child.stdout.take(), |it| context.log(Stream::Stdout, out.take_new(it))),
            cli::read(child.stderr.take(), |it| context.log(Stream::Stderr, err.take_new(it))),
        );
        if !child.wait().await.is_ok_and(|status| status.success()) {
            return Err("cannot read the container's log".to_owned());
        }
        Ok([out.size, err.size])
    }

    /// Copies the log while a command waits for the container to end.
    ///
    /// It polls, because Podman's `logs --follow` drops lines when the container exits. A reading
    /// may end in a half-written line, so only the bytes that the last reading had too are copied.
    async fn stream_during(&mut self, arguments: &[&str], limit: Duration) -> Result<(), String> {
        let cli = self.cli.clone();
        let polling = async {
            let (mut sizes, mut pause) = ([0; 2], LOG_PAUSE_MIN);
            loop {
                sleep(pause).await;
                let begun = Instant::now();
                let read = timeout(cli::TIMEOUT, self.copy_log(sizes)).await;
                let new = read.ok().and_then(Result::ok).unwrap_or(sizes);
                pause = if new == sizes { LOG_PAUSE_MAX.min(2 * pause) } else { LOG_PAUSE_MIN };
                pause = pause.max(LOG_PAUSE_FACTOR * begun.elapsed());
                sizes = new;
            }
        };
        tokio::select! {
            waited = cli.finish(cli.command(arguments), b"", limit) => Ok(waited.map(drop)?),
            never = polling => never,
        }
    }

    /// Completes the log of a container that has exited, and returns its result.
    async fn conclude(&mut self, code: i32, is_out_of_memory: bool) -> Result<End, String> {
        self.log_tries += 1;
        let copied = timeout(cli::TIMEOUT, self.copy_log(WHOLE_LOG)).await;
        if !matches!(copied, Ok(Ok(_))) && code == 0 {
            // The log may hold outputs, so the task cannot succeed without it.
            let reason = "the container exited with code 0, but its log cannot be read".to_owned();
            return if self.log_tries < LOG_TRIES_MAX {
                Err(reason)
            } else {
                Ok(End::Failed(reason))
            };
        }
        if !is_out_of_memory && self.cli.has_cut_short(self.name(), code).await? {
            let reason = "Docker stopped the container, as it does when it restarts";
            return Ok(End::Lost(reason.to_owned()));
        }
        // The wrapper of a script sees such a signal itself.
        if code == 0 && self.params.run.is_none() && self.cli.was_signalled(self.name()).await {
            let reason = "the container exited with code 0 after a stop signal from `docker kill`, \
                          so its work may be unfinished";
            return Ok(End::Failed(reason.to_owned()));
        }
        let has_limit = self.context.project().limits.memory_bytes.is_some();
        if code == 137 && has_limit && !is_out_of_memory && !self.marker(STOPPED).exists() {
            self.context.note("exit code 137 may mean that the container reached `limits.memory`");
        }
        Ok(if is_out_of_memory && code != 0 { End::OutOfMemory } else { End::Exited(code) })
    }

    /// Removes a container that an earlier attempt began to stop. Its exit code is not a result.
    async fn discard(&self) -> Result<End, String> {
        self.cli.remove(self.name()).await?;
        Ok(End::Lost("the container was stopped when its worker's lease ended".to_owned()))
    }
}

#[async_trait]
impl Job for Container {
    fn traits(&self) -> Traits {
        Traits { is_pinned: true, is_tied_to_worker: true, needs_files: true }
    }

    async fn prepare(&mut self) -> Result<(), Fault> {
        self.check().map_err(Fault::Refused)?;
        let passed_over = self.choose_program().await.map_err(Fault::Unreachable)?;
        let prepared = match self.check_network().await {
            Ok(()) => self.pull().await,
            failed => failed,
        };
        let Err(Fault::Refused(reason)) = &prepared else { return prepared };
        // The error is about the task only if the engine still answers, and is the intended one.
        self.cli.ping().await.map_err(Fault::Unreachable)?;
        let Some(first) = passed_over else { return prepared };
        Err(Fault::Unreachable(format!(
            "{first}; with Podman instead: {reason}; start Docker, or set --container-cli"
        )))
    }

    async fn find(&mut self, _: Option<&Handle>) -> Result<Found, String> {
        let found = self.cli.find(self.name()).await?;
        Ok(found.map_or(Found::Absent, |id| Found::Present(handle(&id))))
    }

    /// An engine reserves a container's name at once, but lists it only when its files are ready.
    async fn await_rival(&mut self) -> Result<Found, String> {
        let deadline = Instant::now() + CREATION_MAX;
        loop {
            sleep(CREATION_POLL).await;
            let found = self.find(None).await?;
            if found != Found::Absent || Instant::now() >= deadline {
                return Ok(found);
            }
        }
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        let variables = Variables::new(self.context.env(), &self.params);
        let image = if variables.numbered.is_empty() {
            ImageConfig::default()
        } else {
            self.image().await.map_err(before_creation)?
        };
        let mut arguments = self.flags().await?;
        arguments
            .extend(self.params.words(self.name(), &variables, &image).map_err(Fault::Refused)?);
        let mut command = self.cli.command(&arguments);
        command.envs(variables.numbered);
        match self.cli.finish(command, variables.file.as_bytes(), cli::TIMEOUT).await {
            Ok(printed) => Ok(handle(printed.lines().last().unwrap_or_default())),
            Err(Failure::Unanswered(reason)) => Err(Fault::Unknown(reason)),
            // The request of an earlier agent may have created the container in the meantime.
            Err(Failure::Rejected(reason)) => {
                let found = self.cli.find(self.name()).await.map_err(Fault::Unknown)?;
                found.map(|id| handle(&id)).ok_or(Fault::Refused(reason))
            }
        }
    }

    async fn follow(&mut self, _: &Handle) -> Result<End, String> {
        if self.marker(STOPPED).exists() {
            return self.discard().await;
        }
        let name = self.name().to_owned();
        let mut state = self.cli.state(&name).await?;
        if state == State::Created {
            if let Some(end) = self.start().await? {
                return Ok(end);
            }
            state = State::Running;
        }
        while state == State::Running {
            let began = Instant::now();
            let waited = self.stream_during(&["wait", "--", &name], WAIT_TIMEOUT).await;
            state = self.cli.state(&name).await?;
            if state == State::Running && began.elapsed() < WAIT_TIMEOUT {
                waited?;
                break;
            }
        }
        match state {
            State::Missing => Ok(End::Lost("the container was removed".to_owned())),
            State::Exited { code, is_out_of_memory } => self.conclude(code, is_out_of_memory).await,
            State::Created | State::Running => Err("the container has not exited yet".to_owned()),
        }
    }

    async fn cancel(&mut self, _: &Handle, grace: Duration) -> Result<End, String> {
        let name = self.name().to_owned();
        match self.cli.state(&name).await? {
            State::Exited { code, is_out_of_memory } if !self.marker(STOPPED).exists() => {
                return self.conclude(code, is_out_of_memory).await;
            }
            State::Running => {
                // Neither a full disk nor a failed `stop` may keep the container from its removal.
                let _ = self.mark(STOPPED).await;
                if self.cli.ask_to_stop(&name, self.params.strict).await.is_ok() {
                    let _ = self.stream_during(&["wait", "--", &name], grace).await;
                }
                let _ = self.cli.run(&["stop", "-t", "0", "--", &name]).await;
                let _ = timeout(cli::TIMEOUT, self.copy_log(WHOLE_LOG)).await;
            }
            State::Missing | State::Created | State::Exited { .. } => {}
        }
        self.cli.remove(&name).await?;
        Ok(End::Stopped)
    }

    async fn remove(&mut self, _: &Handle) -> Result<(), String> {
        self.cli.remove(self.name()).await
    }

    async fn on_lease_end(&mut self) {
        if !self.marker(STARTED).exists() {
            return;
        }
        let (cli, name, marker) = (self.cli.clone(), self.name().to_owned(), self.marker(STOPPED));
        // A task of its own, so that a slow engine does not make the driver drop the removal.
        let removal = platform::spawn(async move {
            // A finished container keeps its result for the next attempt.
            if matches!(cli.state(&name).await, Ok(State::Exited { .. } | State::Missing)) {
                return;
            }
            let _ = fs::write(marker, "");
            if let Err(reason) = cli.remove(&name).await {
                tracing::warn!(container = name, %reason, "cannot remove a container");
            }
        });
        let _ = removal.await;
    }
}

fn handle(id: &str) -> Handle {
    Handle { id: id.chars().take(SHORT_ID).collect(), link: None }
}

fn before_creation(failure: Failure) -> Fault {
    match failure {
        Failure::Rejected(reason) => Fault::Refused(reason),
        Failure::Unanswered(reason) => Fault::Unreachable(reason),
    }
}

/// One reading of an output stream from its beginning.
struct Reading<'a> {
    /// How many bytes of the stream are in the log.
    copied: &'a mut usize,
    /// The offset up to which bytes may be copied.
    end: usize,
    /// How many bytes have been read.
    size: usize,
}

impl<'a> Reading<'a> {
    fn new(copied: &'a mut usize, end: usize) -> Self {
        Self { copied, end, size: 0 }
    }

    /// Returns the part of the next bytes that belongs in the log.
    fn take_new<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let to = self.end.saturating_sub(self.size).min(bytes.len());
        let new = &bytes[self.copied.saturating_sub(self.size).min(to)..to];
        self.size += bytes.len();
        *self.copied += new.len();
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readings_of_a_log_add_only_new_bytes_up_to_their_end() {
        let (mut copied, mut log) = (0, Vec::new());
        let readings: [(&[&str], usize); 4] =
            [(&["ab", "c?"], 3), (&["a"], 4), (&["abcd"], 0), (&["ab", "cde", "f"], usize::MAX)];
        for (pieces, end) in readings {
            let mut reading = Reading::new(&mut copied, end);
            for piece in pieces {
                log.extend_from_slice(reading.take_new(piece.as_bytes()));
            }
        }
        assert_eq!(log, b"abcdef");
    }
}
