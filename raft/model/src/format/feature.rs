//! Each behaviour that older nodes or workers lack, and the format that added it.
//!
//! Code asks for a feature by name and never compares versions. The format of a released row must
//! not change, because every node must apply a stored log as its release did.

use super::FormatVersion;

macro_rules! features {
    ($($format:ident { $($name:ident: $summary:literal,)* })*) => {
        /// A behaviour that a cluster or a peer has from some format on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Feature {
            $($(#[doc = $summary] $name,)*)*
        }

        impl Feature {
            /// Every feature, oldest first.
            pub const ALL: &[Self] = &[$($(Self::$name,)*)*];

            /// The format that added the feature.
            #[must_use]
            pub const fn format(self) -> FormatVersion {
                match self {
                    $($(Self::$name => FormatVersion::$format,)*)*
                }
            }

            /// The feature's entry in the manual.
            #[must_use]
            pub const fn summary(self) -> &'static str {
                match self {
                    $($(Self::$name => $summary,)*)*
                }
            }
        }
    };
}

features! {
    V2 {
        ReleaseProbe: "Nodes report their release",
        AddressedGreeting: "A greeting names the node that it is for",
        ProjectFiles: "Project files and inputs",
        RemoteJobs: "Remote jobs, and the task kinds that a worker offers",
        WorkerDetails: "Workers report their release, their isolation and the limits that a task reached",
        RetentionSettings: "Retention settings",
        HistorySegments: "A compressed history",
        EventFilters: "A trigger can drop an event without an alert",
        TaskTimeoutAlerts: "An alert for a task that timed out",
        TrackedProblems: "Channels track open problems",
        DroppedMessages: "A dropped notification does not count as delivered",
        DeclaredPauses: "Removing `paused` from a file resumes its schedule",
        RemovedSchedules: "The history of removed schedules",
    }
    V3 {
        Namespaces: "Namespaces",
        SerialNumbers: "Serial numbers of runs, which DolphinScheduler's API needs",
        CompleteDates: "Complete dates and repairs",
        QueuedReruns: "Bulk retries and calls from other namespaces queue at a concurrency limit",
        RaisedLimits: "A raised concurrency limit applies to waiting runs",
        Handover: "A run that waits for a queued run gives it its place",
        WaitIndex: "An index of waiting tasks",
        ChainedBackfills: "A backfill records the one that follows it",
        LateResults: "Late results",
        SqlCheckpoints: "True SQL results",
        SqlFacts: "Lists after `IN` in SQL",
        Jdbc: "JDBC connections",
        ScriptProgress: "`exit_codes`, `QUORATE_TRY` and `QUORATE_RETRIES_LEFT`",
        ResumedAttempts: "An attempt can resume the work of an earlier one",
        Editions: "Editions of workflow files",
        DisconnectGrace: "`disconnect_grace`",
        RestartLease: "A longer lease after SIGTERM",
        GiveBack: "A worker gives back a job that it cannot submit",
        StrandedJobAlerts: "An alert for a job that no worker can stop",
        VerifiedCopies: "Checksums and repair of logs and artifacts",
        ArtifactCursors: "A list of artifacts continues where its last page ended",
        VersionCommits: "The git commit of a version",
        CompactVersions: "Compact storage of workflow versions and their files",
        HistoryLoss: "A backup records an accepted loss of history",
        ReasonCodes: "Reasons are stored as codes with arguments",
        FailureCauses: "Alerts and parent tasks name the cause of a failure",
        YieldReason: "`why` tells when a task yields to a larger one",
        Forecast: "The next task starts with the same fsync as a result",
    }
    V4 {
        DateGate: "Runs of one date take turns, and wait for incomplete upstream dates",
        OverlappingRuns: "Waits account for overlapping runs of a date",
        PreviousDate: "A wait for the previous date looks back to the last date that was due",
        EmptyWaitReason: "A wait that had nothing to wait for says so",
        DeletedResults: "Deleting a run does not turn its date green",
        ExplicitDefaults: "A run records the parameters that were set to their default",
        ReceivedSettings: "A retry compares the settings that a task received",
        OnceOnlyWork: "A retry does not repeat work that must happen only once",
        SignalExitCodes: "A retry policy accepts a signal by its name or its exit code",
        CallOrigins: "A sub-workflow records how it was called",
        BackfillDefinitions: "A backfill keeps its version of the workflow",
        KeptPlaces: "A run with lasting work keeps its place under a limit of 1",
        ConfirmedPauses: "`resume --restored` leaves a pause that was set again",
        BundleHeirs: "The files of a deleted namespace pass to one that uses them",
        TokenCreators: "A token records its creator",
        HookAlerts: "An alert for a failed hook",
        NamespaceAlerts: "Cluster alerts reach the namespaces that they concern",
        StorageAlerts: "Alerts for disks and the object store",
        ClockJumps: "Retention waits after a jump of the time",
        ImportOrder: "Workers learn the import order of Python",
        AirflowLinks: "Links between Airflow DAGs",
        MemberLists: "The leader tells workers the members",
        Vitals: "Nodes report their vital signs to each other",
        DivergenceHints: "A follower tells where its log diverges",
        QuickGreetings: "A voter answers a greeting without waiting for its disk",
    }
    V5 {
        EnvironmentHistory: "An environment records when each variable was added",
        KeptResults: "`retry --keep-results` reaches into a sub-workflow that has changed",
        AcceptedWarnings: "`accept_warnings` in a stored workflow",
        Reconciliation: "A worker that is a copy, or that knows another history, is noticed",
        Fitness: "Nodes report a stalled disk, and the members that they cannot reach",
        StalledWorkers: "A worker with a stalled disk returns the tasks that it has not begun",
        WorkerLifeCycle: "Ephemeral workers, and new settings for a worker that keeps its tasks",
        ChosenTargets: "A switch counts as a success for the task that it chose, under every rule",
        Recoveries: "The `recovery` event",
        Flows: "Flows, and the journals of their calls",
        CalendarHistory: "A calendar keeps its earlier days",
        SecretSources: "Secrets that have a source",
        Conditions: "The `condition` event",
        Escorts: "`yarn` on a script, Kerberos in a connection, and the hook `client`",
        RowCounts: "The history of a task's row count",
        PollLimit: "A poll that has timed out names `poll_timeout`",
        TokenTerms: "Tokens for CI jobs, and tokens that read only metrics",
        Assets: "Schedules on assets, and the records of imported runs",
        OutageCatchUp: "`skip_paused`, with which DolphinScheduler's API catches up an outage",
        ImportedPosition: "A new schedule continues after its last imported result",
    }
    V6 {
        OneLanguage: "Converted workflows are stored, and new settings have today's rules for types",
        FirstCancels: "The first cancel of a run, and a cancel of many, leave teardowns running",
        Completion: "A task fails if its background jobs are killed, or its SQLite file is not kept",
        HoldAlerts: "The alert for a held task names `quorate decide`, and counts as a failure",
        Turns: "The runs that Quorate starts take turns",
        Credentials: "The credentials of channels are encrypted, and fetched secrets are masked",
        Steps: "The steps of flows, and the checks of their open calls at every restart",
        Deploys: "Deploys, rollbacks and renames, and one run on the day that a schedule moves",
        AssetDates: "Waits and triggers on assets, an alert for each new stop, and OpenLineage",
        Rehearsals: "`migrate rehearse` sends a check to each worker",
    }
}
