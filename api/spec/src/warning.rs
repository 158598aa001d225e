//! The catalog of mistakes, warnings and notes. `docs/reference/warnings.md` is generated from it.
//!
//! A mistake is an error that `accept_warnings` lifts. The file still compiles, because a stored
//! workflow must, so whoever takes a new file refuses it. No warning may predict a wrong result.
//! A line that only reports what a command does or finds has no row.
//!
//! Workflow files refer to the names, so a released row is never renamed, and the name of a deleted
//! row goes to [`RETIRED`].

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::diagnostic::{Code, Severity};

/// The names that nothing reports, between spaces. `accept_warnings` ignores them.
pub(crate) const RETIRED: &str = "\
    added-variable airflow-imported-setting airflow-skipped-dag ambiguous-cron ambiguous-run-id \
    artifacts-in-child-runs backfill-overlaps-run changed-expression completed-since \
    day-with-two-runs day-without-run \
    deleted-artifacts duplicate-need empty-interval ignored-committed-file ignored-upstream \
    ignored-version importable-file ineligible-worker input-skips-hidden-files kept-sensor \
    missing-edition newer-event no-artifacts no-reserved-worker no-result-for-version \
    older-edition overridden-context overrides-left-out partial-apply past-without-schedule \
    paused-schedule repair-starts-runs replaced-workflow reserved-variable respelled-number \
    retention-cut-short running-date-left-out schedule-zone-differs script-only-connection \
    skipped-file skipped-hooks skipped-python-file sub-workflow-zone-differs superseded-results \
    target-switches-schedules unavailable-artifacts unchecked-dates unchecked-workers \
    uneven-link unlisted-files unordered-tasks unreadable-child-run unrecorded-commit \
    unreported-cleanup unsaved-results unused-poll unusual-date-format wait-needs-cluster \
    waits-for-same-date waits-for-upstream";

struct Row {
    name: &'static str,
    severity: Severity,
    code: Option<Code>,
    topic: &'static str,
    summary: &'static str,
}

/// Declares the rows by topic. Only a remark about a file has a code.
macro_rules! catalog {
    (@level Error) => { Severity::Error };
    (@level Warning) => { Severity::Warning };
    (@level Note) => { Severity::Note };
    (@code) => { None };
    (@code $code:ident) => { Some(Code::$code) };
    ($($topic:literal {
        $($(#[doc = $doc:literal])+ $variant:ident = $name:literal, $level:ident $(, $code:ident)?;)+
    })+) => {
        /// The name of a mistake, a warning or a note.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Warning {
            $($($(#[doc = $doc])+ #[serde(rename = $name)] $variant,)+)+
        }

        impl Warning {
            /// Every warning and note, grouped by topic.
            pub const ALL: &[Self] = &[$($(Self::$variant,)+)+];
        }

        static ROWS: &[Row] = &[$($(Row {
            name: $name,
            severity: catalog!(@level $level),
            code: catalog!(@code $($code)?),
            topic: $topic,
            summary: concat!($($doc),+),
        },)+)+];
    };
}

impl Warning {
    /// Finds a warning by its name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|warning| warning.name() == name)
    }

    /// The name in messages, in JSON and in `accept_warnings`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Whether this is an error, a warning or a note.
    #[must_use]
    pub fn severity(self) -> Severity {
        self.row().severity
    }

    /// The `code` in JSON, if the warning is about a file. Several warnings share one code.
    #[must_use]
    pub fn code(self) -> Option<Code> {
        self.row().code
    }

    /// The heading under which the reference lists the warning.
    #[must_use]
    pub fn topic(self) -> &'static str {
        self.row().topic
    }

    /// A description of the cause, in Markdown.
    #[must_use]
    pub fn summary(self) -> &'static str {
        self.row().summary.trim_start()
    }

    fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

catalog! {
    "Workflow and project files" {
        /// A workflow reads its date, but a schedule on assets gives it no data date.
        DateOnAssetSchedule = "date-on-asset-schedule", Error, Conflict;
        /// A key has another tool's spelling. `quorate fmt` rewrites it.
        OtherKeySpelling = "other-key-spelling", Note, OtherSpelling;
        /// A value has another tool's spelling.
        OtherValueSpelling = "other-value-spelling", Note, OtherSpelling;
        /// A list of pairs is read as one mapping.
        ListAsMapping = "list-as-mapping", Note, OtherSpelling;
        /// A mapping of tasks is read as a list.
        TasksAsMapping = "tasks-as-mapping", Note, OtherSpelling;
        /// A task has no `id`, so its `name` is the id.
        NameAsId = "name-as-id", Note, OtherSpelling;
        /// A task has no `id`, so one is derived from its `name`.
        DerivedId = "derived-id", Note, OtherSpelling;
        /// `needs` refers to a task by its name, not by its id.
        NeedByName = "need-by-name", Note, OtherSpelling;
        /// All `steps` start together, because none has `needs`.
        UnorderedSteps = "unordered-steps", Error, OtherSpelling;
        /// A task can never start.
        UnreachableTask = "unreachable-task", Error, Unreachable;
        /// Another tool's template syntax is not evaluated.
        ForeignSyntax = "foreign-syntax", Error, TemplateSyntax;
        /// A comment in JSON is read as part of a key or a value.
        JsonComment = "json-comment", Error, Syntax;
        /// A value has an invisible character, or one that looks like punctuation.
        LookalikeCharacter = "lookalike-character", Warning, Syntax;
        /// A number has more digits than can be kept.
        RoundedNumber = "rounded-number", Error, BadValue;
        /// A date format has a mistake, such as minutes in place of the month.
        WrongDateFormat = "wrong-date-format", Error, BadValue;
        /// A date format marks a local time as UTC.
        LocalTimeAsUtc = "local-time-as-utc", Error, BadValue;
        /// An expression reads the outputs of a disabled task.
        DisabledTaskOutput = "disabled-task-output", Error, UnknownReference;
        /// A value becomes part of a script and could run as code.
        ScriptInjection = "script-injection", Error, ScriptInjection;
        /// A secret is visible in the arguments of a container.
        SecretInArgument = "secret-in-argument", Error, BadValue;
        /// Operators cannot freely set a parameter that decides an approval or where a secret goes.
        GuardedInput = "guarded-input", Note, BadValue;
        /// The URL of a channel is a credential, and is written in the project file.
        SecretChannelUrl = "secret-channel-url", Error, BadValue;
        /// A script runs in a shell, although its first line names another program.
        IgnoredShebang = "ignored-shebang", Error, MissingKey;
        /// `$NAME` in an `env` value is not expanded.
        LiteralEnvVariable = "literal-env-variable", Error, BadValue;
        /// `$(NAME)` in the arguments of a Kubernetes task is not expanded.
        LiteralPodVariable = "literal-pod-variable", Error, BadValue;
        /// A container command with spaces is one argument.
        UnsplitCommand = "unsplit-command", Error, BadValue;
        /// An HTTP task has a body but no `method`.
        GetWithBody = "get-with-body", Error, MissingKey;
        /// `once` cannot protect SQL that has `transaction: false`.
        OnceWithoutTransaction = "once-without-transaction", Error, Conflict;
        /// No SQL statement uses a bind parameter.
        UnusedBind = "unused-bind", Error, UnknownReference;
        /// An input's path matches no artifact of its task.
        UnmatchedInput = "unmatched-input", Error, UnknownReference;
        /// Every scheduled run starts after the time that a task waits for.
        IdleWait = "idle-wait", Note, Conflict;
        /// A cron step exceeds the range of its field.
        OversizedCronStep = "oversized-cron-step", Error, BadValue;
        /// Quartz gives a cron pattern an unexpected meaning.
        QuartzCronQuirk = "quartz-cron-quirk", Error, BadValue;
        /// The time of day of an interval moves when the clocks change.
        DriftingInterval = "drifting-interval", Note, BadValue;
        /// A schedule has no future times.
        ExpiredSchedule = "expired-schedule", Warning, BadValue;
        /// `log_age` or `artifact_age` is longer than `age`.
        FilesOutliveRun = "files-outlive-run", Warning, Conflict;
        /// Two files define the same workflow.
        DuplicateWorkflow = "duplicate-workflow", Error, Conflict;
        /// There are more warnings than can be shown.
        MoreWarnings = "more-warnings", Note, Limit;
    }
    "Shipped files" {
        /// A script names a file that is not in `files`, and may read it.
        UnshippedArgument = "unshipped-argument", Note, UnknownReference;
        /// A script uses a file that is not in `files`, or that git does not track.
        UnshippedFile = "unshipped-file", Error, UnknownReference;
        /// A folder or a glob in `files` includes a key or a `.env` file.
        ShippedCredentials = "shipped-credentials", Error, BadValue;
        /// `files` leaves out a socket, a pipe or a link that leaves the project.
        UnshippableFile = "unshippable-file", Note, BadValue;
        /// The versions in a Python lock file are not used.
        UnusedLockFile = "unused-lock-file", Error, BadValue;
        /// The project files exceed the default size limit.
        OversizedFiles = "oversized-files", Warning, BadValue;
        /// An entry of `files` is not among the uploaded files.
        FileNotUploaded = "file-not-uploaded", Error, BadValue;
    }
    "Python workflows" {
        /// A `with` block ends before the tasks in it run.
        WithBlockAtDefinition = "with-block-at-definition", Error, Conflict;
        /// A `try` block ends before the tasks in it run.
        TryBlockAtDefinition = "try-block-at-definition", Error, Conflict;
        /// A task that closes a `with` or `try` block may start early, or not run after a failure.
        IncompleteCleanup = "incomplete-cleanup", Error, Conflict;
        /// `is` or a type test is applied to a task's result that has no annotation.
        TestedPlaceholder = "tested-placeholder", Error, Conflict;
        /// A Python task subtracts two times of the run, which ignores a clock change between them.
        WallTimeDifference = "wall-time-difference", Error, Conflict;
        /// Untracked files, keys, or a file that the code may do without stay on the client.
        WithheldFile = "withheld-file", Note, Conflict;
        /// The code uses a module, a `.env` file or a data file that stays on the client.
        FileLeftBehind = "file-left-behind", Error, Conflict;
        /// The top level reads a file that workers will not have.
        UnshippedTopLevelFile = "unshipped-top-level-file", Error, Conflict;
        /// Tasks get the default of a parameter with other types.
        LossyDefault = "lossy-default", Error, Conflict;
        /// The compiler cannot tell whether the workflow depends on the clock.
        UncheckedClock = "unchecked-clock", Note, Conflict;
        /// The stored workflow depends on an environment variable of this machine.
        MachineVariable = "machine-variable", Error, Conflict;
        /// A task reads a global variable that has another value on a worker.
        ChangedGlobal = "changed-global", Error, Conflict;
        /// An object was changed after a workflow that uses it was defined.
        SharedObject = "shared-object", Error, Conflict;
    }
    "Finding and applying workflows" {
        /// A path could not be searched for workflows.
        UnreadablePath = "unreadable-path", Warning;
        /// A subdirectory has workflows, and `-R` is not given.
        SkippedSubdirectory = "skipped-subdirectory", Warning;
        /// A workflow uses a secret, a pool or another setting that does not exist.
        MissingSetting = "missing-setting", Warning;
        /// A schedule uses a calendar that does not exist.
        MissingCalendar = "missing-calendar", Warning;
        /// A webhook rejects all requests, because its secret does not exist.
        MissingWebhookSecret = "missing-webhook-secret", Warning;
        /// A task waits for a task that the other workflow does not have.
        MissingAwaitedTask = "missing-awaited-task", Error;
        /// A grant names something that does not exist yet.
        MissingGrantSubject = "missing-grant-subject", Warning;
        /// The window of a wait never holds a scheduled time of the other workflow.
        EmptyWaitWindow = "empty-wait-window", Error;
        /// A triggered workflow has another time zone than its upstream, and so gets another day.
        TriggerZoneDiffers = "trigger-zone-differs", Note;
        /// A trigger names a workflow or a task that does not exist.
        MissingUpstream = "missing-upstream", Error;
        /// A task waits for a sub-workflow that is called several times for a date.
        WaitForSubWorkflow = "wait-for-sub-workflow", Error;
        /// A moved schedule keeps its old time for the present day, week or month.
        MovedSchedule = "moved-schedule", Note;
        /// A file defines another workflow than before, and the old one would stay scheduled.
        UndeclaredRename = "undeclared-rename", Error;
        /// A new task with `depends_on_past` replaces one whose last date has failed.
        BypassedPast = "bypassed-past", Error;
        /// A task would not continue from its cursor, because its id or its parameters have changed.
        RestartedCursor = "restarted-cursor", Error;
        /// A deleted workflow is created again with a later time, and would run twice for one day.
        RepeatedDay = "repeated-day", Error;
        /// A deploy takes a change back, so the results that were made with it are stale.
        WithdrawnResults = "withdrawn-results", Warning;
        /// A deploy brings back a change that was withdrawn.
        WithdrawnCode = "withdrawn-code", Warning;
        /// The file removes a schedule of the stored workflow.
        RemovedSchedule = "removed-schedule", Warning;
        /// The file removes a trigger of the stored workflow.
        RemovedTrigger = "removed-trigger", Warning;
        /// The file changes the retention, which may delete runs.
        ChangedRetention = "changed-retention", Warning;
        /// Another workflow uses one that is being deleted.
        WorkflowInUse = "workflow-in-use", Error;
    }
    "Starting runs" {
        /// A concurrency limit would refuse the run now.
        WouldNotStart = "would-not-start", Warning;
        /// A run reads an upstream date that is incomplete.
        IncompleteUpstream = "incomplete-upstream", Warning;
        /// A parameter has its default, not the value that the trigger passes.
        DefaultInsteadOfEvent = "default-instead-of-event", Error;
        /// The run's success would hide a failure of that date with other parameters.
        HiddenFailure = "hidden-failure", Error;
        /// The logical date is not a scheduled time, and `--separate-date` is not given.
        UnscheduledDate = "unscheduled-date", Error;
        /// Another run works on the same date with other values.
        OverlappingRun = "overlapping-run", Warning;
        /// An unsaved run, or one for another namespace, works on the same date.
        OverlappingGuestRun = "overlapping-guest-run", Warning;
        /// A backfill does not follow the waits for triggered runs.
        UnfollowedWait = "unfollowed-wait", Warning;
        /// A parameter file is empty.
        EmptyParamsFile = "empty-params-file", Error;
        /// The workflow does not use a variable of `--env-file`.
        UnusedEnvFileVariable = "unused-env-file-variable", Warning;
        /// `$NAME` in an environment file is not expanded.
        LiteralEnvFileVariable = "literal-env-file-variable", Error;
    }
    "Retries and repairs" {
        /// A rerun uses an older version than the latest.
        NewerVersion = "newer-version", Warning;
        /// A sub-workflow is retried without its caller, which stays failed.
        RetryWithoutCaller = "retry-without-caller", Warning;
        /// A task keeps a result whose inputs have changed.
        OutdatedResult = "outdated-result", Warning;
        /// Work that has succeeded runs again or is overwritten, although it was not selected.
        RepeatedSuccess = "repeated-success", Warning;
        /// The latest version changes the time zone of work that is partly done.
        ChangedPartialWork = "changed-partial-work", Error;
        /// A rerun repeats work whose result was lost, and which may be complete.
        RepeatedLostWork = "repeated-lost-work", Warning;
        /// A repair leaves out a failed run that had other parameters or variables.
        FailureLeftOut = "failure-left-out", Warning;
        /// Other dates or workflows read the repaired dates, and `--downstream` is not given.
        ReadersLeftOut = "readers-left-out", Warning;
        /// A repair leaves out workflows that the caller may not change.
        ForbiddenRepair = "forbidden-repair", Warning;
        /// A repair of stale dates has more work than fits in one plan.
        PartialRepair = "partial-repair", Warning;
        /// A repair cannot tell which dates a task waits for.
        UnfollowedLink = "unfollowed-link", Warning;
        /// A repair keeps the result of a task that has changed.
        ChangedTaskKept = "changed-task-kept", Warning;
        /// A remote job was given up, and may still be running.
        AbandonedJob = "abandoned-job", Warning;
    }
    "Local runs" {
        /// No local file defines a workflow that a task calls.
        MissingSubWorkflow = "missing-sub-workflow", Warning;
        /// The version of a reused run could not be read.
        UnreadableVersion = "unreadable-version", Warning;
        /// The saved result of an upstream task is missing or may not fit.
        DoubtfulUpstreamResult = "doubtful-upstream-result", Warning;
    }
    "Airflow" {
        /// The tasks lose the environment of an earlier apply.
        AirflowLostEnvironment = "airflow-lost-environment", Error;
        /// An export replaces a setting of the project file.
        AirflowOverriddenSetting = "airflow-overridden-setting", Warning;
        /// A manual run counts for the data interval that ends at its date.
        AirflowIntervalDate = "airflow-interval-date", Warning;
        /// A DAG has Airflow 3's defaults for dates and catch-up.
        AirflowDateDefaults = "airflow-date-defaults", Note;
        /// The Airflow release is newer than those that Quorate is tested with.
        AirflowUntested = "airflow-untested", Warning;
        /// A plugin's `task_instance_mutation_hook` is not called.
        AirflowMutationHook = "airflow-mutation-hook", Error;
        /// A file seems to call Airflow's REST API.
        AirflowRestApi = "airflow-rest-api", Warning;
        /// A file imports a module that workers do not get.
        AirflowOutsideImport = "airflow-outside-import", Error;
        /// DAG files and tasks do not get an option of Airflow.
        AirflowLostOption = "airflow-lost-option", Warning;
        /// Airflow has DAG bundles that are not parsed.
        AirflowOtherBundle = "airflow-other-bundle", Warning;
        /// DAG files and tasks do not get a setting of the deployment files.
        AirflowLostDeploymentSetting = "airflow-lost-deployment-setting", Warning;
        /// Repairs cannot follow a triggered DAG that has data intervals.
        AirflowTriggeredInterval = "airflow-triggered-interval", Warning;
        /// A sensor waits for a task that does not exist.
        AirflowMissingTask = "airflow-missing-task", Error;
        /// A schedule waits for an asset that no task updates.
        AirflowAssetEvent = "airflow-asset-event", Warning;
        /// A new DAG reads earlier runs, which Quorate lacks until they are imported.
        AirflowMissingPast = "airflow-missing-past", Note;
        /// A folder with only new DAGs does not see the files that the namespace's other DAGs write.
        AirflowCheckout = "airflow-checkout", Note;
        /// A DAG waits for one that is left out, or starts it.
        AirflowLeftOutUpstream = "airflow-left-out-upstream", Error;
        /// Tasks see the folder's files at a path that the code names.
        AirflowMount = "airflow-mount", Note;
        /// An absolute path seems to name a file of the folder, and is not mounted.
        AirflowFixedPath = "airflow-fixed-path", Warning;
        /// A sensor waits for a DAG that the namespace lacks.
        AirflowMissingDag = "airflow-missing-dag", Warning;
        /// A file reads a variable of your shell, which tasks do not inherit.
        AirflowShellVariable = "airflow-shell-variable", Error;
        /// A file reads an environment variable that is not set.
        AirflowUnsetVariable = "airflow-unset-variable", Warning;
        /// An Airflow variable or connection is set only in your shell.
        AirflowShellSetting = "airflow-shell-setting", Error;
        /// A secret hides a variable of the project.
        AirflowHiddenVariable = "airflow-hidden-variable", Warning;
        /// A file reads an Airflow variable or connection that is not set.
        AirflowMissingSetting = "airflow-missing-setting", Warning;
        /// A DAG file is outside the DAG folder.
        AirflowStrayDag = "airflow-stray-dag", Warning;
        /// Plugins or settings are outside the folder that you named.
        AirflowOutsideFolder = "airflow-outside-folder", Error;
        /// A param can be set only through `conf`.
        AirflowConfOnlyParam = "airflow-conf-only-param", Warning;
        /// A tag gets no label.
        AirflowDroppedTag = "airflow-dropped-tag", Warning;
        /// A task sets `pool_slots` in a default pool that does not exist.
        AirflowMissingPool = "airflow-missing-pool", Warning;
        /// An argument of a DAG has no effect.
        AirflowIgnoredArgument = "airflow-ignored-argument", Warning;
        /// Airflow always skips a task in a mapped group.
        AirflowNeverRuns = "airflow-never-runs", Warning;
        /// Airflow never skips a task, because of its mapping.
        AirflowNeverSkipped = "airflow-never-skipped", Warning;
        /// A task can start before the task that would skip it ends.
        AirflowSkipRace = "airflow-skip-race", Warning;
        /// A timetable has other times than in Airflow, or none.
        AirflowChangedTimetable = "airflow-changed-timetable", Warning;
    }
    "Other commands" {
        /// Some artifacts could not be listed.
        UnlistedArtifacts = "unlisted-artifacts", Warning;
        /// The logs of a run were not searched completely.
        IncompleteSearch = "incomplete-search", Warning;
        /// The file with a value is empty.
        EmptyValueFile = "empty-value-file", Error;
        /// A value from a file ends with whitespace.
        TrailingWhitespace = "trailing-whitespace", Warning;
        /// A worker has little memory available.
        LowMemory = "low-memory", Warning;
        /// The disk or network of a server is slow enough that a failover may restart tasks.
        SlowNode = "slow-node", Warning;
        /// A token expires soon, or queued tasks have no worker.
        Condition = "condition", Warning;
        /// Offboarding keeps a token for which no person is recorded.
        UnownedToken = "unowned-token", Warning;
        /// Offboarding keeps something that the person created.
        RemainingAccess = "remaining-access", Warning;
        /// This release cannot check the contents of a backup.
        UncheckedBackup = "unchecked-backup", Warning;
        /// A backup lacks some of the run history.
        BackupLacksHistory = "backup-lacks-history", Warning;
        /// A backup lacks some project files.
        BackupLacksFiles = "backup-lacks-files", Warning;
        /// A restore makes revoked credentials valid again.
        RestoredCredentials = "restored-credentials", Warning;
    }
}
