//! The task kind `look`: a sensor that runs several checks concurrently and combines them with
//! `all` and `any`.
//!
//! ```json
//! { "looks": [{"kind": "file", "params": {"path": "/data/a"}},
//!             {"kind": "http", "params": {"url": "https://x/state"}}],
//!   "condition": {"any": [0, 1]}, "response": [null, {"condition": "response.json.ready"}] }
//! ```
//! Each check runs as its own task kind, with the matching entry of `response`. The task outputs
//! the values of the checks that satisfy the condition; if two set the same output, the first wins.
//! It does not wait for slow checks once the others decide the result.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_model::workflow::{KindFacts, WorkKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Context, Invocation, Kinds, Settings, TaskKind};
use quorate_runtime::task::{AttemptIdentity, Failure, Outputs};

/// How long an unmet poll waits for its remaining queries, which may turn out to be invalid.
const QUERY_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    looks: Vec<CheckParams>,
    condition: Condition,
    response: Vec<Value>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckParams {
    kind: String,
    params: Value,
}

/// A boolean combination of checks, which are referenced by index.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Condition {
    All(Vec<Self>),
    Any(Vec<Self>),
    #[serde(untagged)]
    One(usize),
}

/// The spec for the child process: the kind and spec of each check, and the condition.
#[derive(Debug, Serialize, Deserialize)]
struct Spec {
    looks: Vec<(String, Value)>,
    condition: Condition,
}

/// The kind `look`.
pub(super) struct Sensor {
    /// The task kinds available as checks.
    kinds: Kinds,
}

impl Sensor {
    pub(super) fn new(path: &str, settings: Settings) -> Self {
        Self { kinds: Kinds::single(path, settings) }
    }
}

impl TaskKind for Sensor {
    fn name(&self) -> &'static str {
        WorkKind::Look.name()
    }

    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String> {
        let Params { looks, condition, mut response } = Params::deserialize(params)
            .map_err(|error| format!("invalid parameters for a sensor task: {error}"))?;
        response.resize(looks.len(), Value::Null);
        let specs =
            looks.into_iter().zip(response).map(|(CheckParams { kind, mut params }, response)| {
                if !response.is_null() {
                    params["response"] = response;
                }
                let prepared = self.kinds.prepare(&kind, &params, context)?;
                let spec = prepared.script.filter(|_| prepared.takes_spec);
                let spec = spec
                    .ok_or_else(|| format!("task kind {kind} cannot be used as a sensor check"))?;
                Ok((kind, serde_json::from_str(&spec).map_err(|error| error.to_string())?))
            });
        let spec = Spec { looks: specs.collect::<Result<_, String>>()?, condition };
        let spec = serde_json::to_value(spec).map_err(|error| error.to_string())?;
        Ok(Invocation::of_child(self.name(), &spec, context))
    }
}

/// The state of a condition.
#[derive(Debug)]
enum ConditionState {
    /// A deciding check has not finished yet.
    Open,
    /// The condition is satisfied by these checks.
    Holds(Vec<usize>),
    Lacks(Failure),
}

/// Runs all checks concurrently until the condition is decided.
pub(super) async fn execute(spec: Value, identity: &AttemptIdentity) -> Result<Outputs, Failure> {
    let Spec { looks, condition } =
        Spec::deserialize(spec).map_err(|error| Failure::permanent(error.to_string()))?;
    let mut found: Vec<Option<Result<Outputs, Failure>>> = vec![None; looks.len()];
    let mut open_queries: Vec<bool> =
        looks.iter().map(|(kind, _)| KindFacts::of(kind).has_session).collect();
    let looks = looks.into_iter().enumerate().map(async |(at, (kind, spec))| {
        // Give each check its own idempotency key, so that a server can tell them apart.
        let identity = AttemptIdentity {
            key: format!("{}#{at}", identity.key),
            token: identity.token.clone(),
        };
        // Boxed because the call is recursive, although workflow files cannot nest sensors.
        (at, Box::pin(super::execute(&kind, spec, &identity)).await)
    });
    let mut looks: FuturesUnordered<_> = looks.collect();
    while let Some((at, one)) = looks.next().await {
        (found[at], open_queries[at]) = (Some(one), false);
        match condition.judge(&found) {
            ConditionState::Open => {}
            ConditionState::Lacks(failure) => {
                let queries = async {
                    while open_queries.contains(&true)
                        && let Some((at, one)) = looks.next().await
                    {
                        (found[at], open_queries[at]) = (Some(one), false);
                    }
                };
                let _ = tokio::time::timeout(QUERY_WAIT_MAX, queries).await;
                let mut failures = found.into_iter().flatten().filter_map(Result::err);
                return Err(failures.find(Failure::is_invalid).unwrap_or(failure));
            }
            ConditionState::Holds(by) => {
                let mut outputs = Outputs::new();
                for (name, value) in
                    by.into_iter().filter_map(|at| found[at].take()?.ok()).flatten()
                {
                    outputs.entry(name).or_insert(value);
                }
                return Ok(outputs);
            }
        }
    }
    Err(Failure::permanent("the sensor has no checks"))
}

impl Condition {
    fn judge(&self, found: &[Option<Result<Outputs, Failure>>]) -> ConditionState {
        match self {
            Self::One(at) => match found.get(*at) {
                Some(None) => ConditionState::Open,
                Some(Some(Ok(_))) => ConditionState::Holds(vec![*at]),
                Some(Some(Err(failure))) => ConditionState::Lacks(failure.clone()),
                None => ConditionState::Lacks(Failure::permanent(format!(
                    "the sensor has no check number {at}"
                ))),
            },
            Self::All(parts) => {
                let (mut by, mut is_open) = (Vec::new(), false);
                for part in parts {
                    match part.judge(found) {
                        ConditionState::Open => is_open = true,
                        ConditionState::Holds(more) => by.extend(more),
                        lacks @ ConditionState::Lacks(_) => return lacks,
                    }
                }
                if is_open { ConditionState::Open } else { ConditionState::Holds(by) }
            }
            Self::Any(parts) => {
                let (mut lacks, mut is_open) = (Vec::new(), false);
                for part in parts {
                    match part.judge(found) {
                        ConditionState::Open => is_open = true,
                        holds @ ConditionState::Holds(_) => return holds,
                        ConditionState::Lacks(failure) => lacks.push(failure),
                    }
                }
                if is_open { ConditionState::Open } else { ConditionState::Lacks(joined(&lacks)) }
            }
        }
    }
}

/// Combines the failures of all alternatives of an `any` condition.
fn joined(lacks: &[Failure]) -> Failure {
    let words: Vec<&str> = lacks.iter().map(Failure::message).collect();
    let words = words.join("; ");
    let may_pass = lacks.iter().any(Failure::is_transient);
    if may_pass { Failure::transient(words) } else { Failure::permanent(words) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn does_not_wait_for_slow_checks_once_decided() {
        let (there, gone) = (Some(Ok(Outputs::new())), Some(Err(Failure::transient("gone"))));
        let (any, all) = (json!({"any": [0, 1]}), json!({"all": [0, 1]}));
        let judge = |condition: &Value, found| {
            Condition::deserialize(condition).unwrap().judge(&[found, None])
        };
        assert!(matches!(judge(&any, there.clone()), ConditionState::Holds(by) if by == [0]));
        assert!(matches!(judge(&any, gone.clone()), ConditionState::Open));
        assert!(matches!(judge(&all, there), ConditionState::Open));
        assert!(matches!(judge(&all, gone), ConditionState::Lacks(_)));
    }

    #[tokio::test]
    async fn combines_checks_and_reports_the_unmet_ones() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
        let look = async |condition: Value| {
            let looks = ["a", "b", "c"];
            let looks = looks.map(|name| json!(["file", {"path": path(name)}]));
            let spec = json!({"looks": looks, "condition": condition});
            let found = execute(spec, &AttemptIdentity::default()).await;
            found.map(|found| found["path"].clone()).map_err(|failure| failure.message().to_owned())
        };
        let lacks = |name: &str| format!("no file matches {}", path(name));
        std::fs::write(path("b"), "").unwrap();
        let (all, any) = (json!({"all": [0, 1]}), json!({"any": [0, 1]}));
        assert_eq!(look(json!(1)).await, Ok(json!(path("b"))));
        assert_eq!(look(all.clone()).await, Err(lacks("a")));
        assert_eq!(look(any.clone()).await, Ok(json!(path("b"))));
        let neither = look(json!({"any": [0, {"all": [1, 2]}]})).await;
        assert_eq!(neither, Err(format!("{}; {}", lacks("a"), lacks("c"))));
        std::fs::write(path("a"), "").unwrap();
        assert_eq!(look(all).await, Ok(json!(path("a"))), "the first check's output wins");
        let other = look(json!({"any": [{"all": [0, 2]}, 1]})).await;
        assert_eq!(other, Ok(json!(path("b"))), "an unmet branch contributes no outputs");
        assert!(look(json!(3)).await.is_err());
    }
}
