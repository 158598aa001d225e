//! Schema names of earlier releases, kept so that references to them still resolve.

use serde_json::{Map, Value, json};

/// Old and current schema names.
const ALIASES: &[(&str, &str)] = &[
    ("Act", "InterventionKind"),
    ("Agreement", "ConsistencyCheck"),
    ("BackfillWish", "CreateBackfillRequest"),
    ("Candidate", "AddMemberRequest"),
    ("ChannelWish", "PutChannelRequest"),
    ("Deed", "AuditRecord"),
    ("DeedPage", "AuditRecordPage"),
    ("Fault", "ValidationIssue"),
    ("Find", "SearchKind"),
    ("Form", "ApprovalInputs"),
    ("Haste", "CancelOptions"),
    ("Inline", "InlineWorkflow"),
    ("Instant", "ScheduledTime"),
    ("InstantPage", "ScheduledTimePage"),
    ("Nothing", "Empty"),
    ("OfVersion", "VersionSelector"),
    ("OnOverdue", "OnWaitTimeout"),
    ("Part", "RetryScope"),
    ("Plain", "SecretValue"),
    ("Product", "TaskOutputs"),
    ("Reply", "ApprovalResponse"),
    ("RetryWish", "RetryRunRequest"),
    ("Ruling", "TaskActionRequest"),
    ("RunChange", "UpdateRunRequest"),
    ("RunWish", "StartRunRequest"),
    ("Slots", "PutPoolRequest"),
    ("Stretch", "TrendBucket"),
    ("Successor", "TransferLeadershipRequest"),
    ("Tick", "ScheduleOutcome"),
    ("TickPage", "ScheduleOutcomePage"),
    ("TokenWish", "CreateTokenRequest"),
    ("Validity", "ValidationResult"),
    ("Verdict", "ManualAction"),
    ("Vital", "MetricsSample"),
    ("VitalPage", "MetricsSamplePage"),
    ("Who", "Actor"),
    ("Words", "Attribution"),
    ("WorkflowChange", "UpdateWorkflowRequest"),
];

/// Adds a deprecated alias for every old name.
pub(super) fn add(schemas: &mut Map<String, Value>) {
    for (old, new) in ALIASES {
        assert!(schemas.contains_key(*new), "the alias {old} points to the unknown schema {new}");
        let alias = json!({
            "$ref": format!("#/components/schemas/{new}"),
            "deprecated": true,
            "description": format!("Renamed to `{new}`."),
        });
        assert!(schemas.insert((*old).to_owned(), alias).is_none(), "the name {old} is reserved");
    }
}
