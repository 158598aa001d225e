//! Builds the Job and the Secret of a task.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::objects::{CLUSTER_LABEL, CREATED, JOB_LABEL, STATE_ANNOTATION};
use crate::remote::script;

/// Maximum size of a script. It is one argument, which Linux limits to 128 KiB.
const SCRIPT_BYTES_MAX: usize = 100 * 1024;

/// The name of the task's container, unless the pod template has one.
const MAIN: &str = "main";

/// The task's parameters, as the compiler writes them.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Params {
    pub(super) context: Option<String>,
    pub(super) namespace: Option<String>,
    image: Option<String>,
    command: Option<Vec<String>>,
    args: Option<Vec<String>>,
    run: Option<String>,
    cpu: Option<String>,
    memory: Option<String>,
    /// An `imagePullPolicy`.
    pull: Option<String>,
    image_pull_secret: Option<String>,
    service_account: Option<String>,
    labels: BTreeMap<String, String>,
    node_selector: BTreeMap<String, String>,
    pod: Value,
}

/// The parts of an attempt that go into its objects. It has secrets, so it has no `Debug`.
pub(super) struct Task<'t> {
    /// The name of the Job, and of its Secret.
    pub(super) name: &'t str,
    pub(super) cluster: &'t str,
    pub(super) env: &'t BTreeMap<String, String>,
    /// The names of the variables that contain a secret.
    pub(super) secret_variables: &'t [String],
}

impl Params {
    /// Returns the name of the task's container.
    pub(super) fn container(&self) -> &str {
        self.pod["spec"]["containers"][0]["name"].as_str().unwrap_or(MAIN)
    }

    /// Builds the Job, suspended.
    ///
    /// # Errors
    ///
    /// If a part of the pod template has the wrong type.
    pub(super) fn job(&self, task: &Task<'_>) -> Result<Value, String> {
        let mut labels = self.labels.clone();
        labels.extend(task.labels());
        let mut template = self.pod.clone();
        let pod = mapping(&mut template, "pod")?;
        let pod_labels = field(field(pod, "metadata")?, "labels")?;
        pod_labels.extend(labels.iter().map(|(name, value)| (name.clone(), json!(value))));
        self.fill_spec(field(pod, "spec")?, task)?;
        let variable = |name: &str| task.env.get(name).map_or("", String::as_str);
        let annotations = json!({
            STATE_ANNOTATION: CREATED,
            "quorate/workflow": variable("QUORATE_WORKFLOW"),
            "quorate/namespace": variable("QUORATE_NAMESPACE"),
            "quorate/run": variable("QUORATE_RUN_ID"),
            "quorate/task": variable("QUORATE_TASK"),
        });
        // The rule records in the Job that its pod was evicted, since the pod soon disappears.
        let disrupted = json!([{"type": "DisruptionTarget", "status": "True"}]);
        let rule = json!({"action": "FailJob", "onPodConditions": disrupted});
        Ok(json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": task.name, "labels": labels, "annotations": annotations},
            "spec": {
                "suspend": true,
                "completions": 1,
                "parallelism": 1,
                "backoffLimit": 0,
                "podReplacementPolicy": "Failed",
                "podFailurePolicy": {"rules": [rule]},
                "template": template,
            },
        }))
    }

    fn fill_spec(&self, spec: &mut Map<String, Value>, task: &Task<'_>) -> Result<(), String> {
        spec.insert("restartPolicy".to_owned(), json!("Never"));
        if let Some(name) = given(self.service_account.as_deref()) {
            spec.insert("serviceAccountName".to_owned(), json!(name));
        }
        if let Some(name) = given(self.image_pull_secret.as_deref()) {
            list(spec, "imagePullSecrets")?.push(json!({ "name": name }));
        }
        for (name, value) in &self.node_selector {
            field(spec, "nodeSelector")?.insert(name.clone(), json!(value));
        }
        let containers = list(spec, "containers")?;
        if containers.is_empty() {
            containers.push(json!({}));
        }
        self.fill_container(mapping(&mut containers[0], "containers")?, task)
    }

    fn fill_container(&self, main: &mut Map<String, Value>, task: &Task<'_>) -> Result<(), String> {
        main.insert("name".to_owned(), json!(self.container()));
        for (key, value) in [("image", &self.image), ("imagePullPolicy", &self.pull)] {
            main.extend(value.as_ref().map(|value| (key.to_owned(), json!(value))));
        }
        for (key, words) in [("command", &self.command), ("args", &self.args)] {
            let words = words.as_ref().map(|words| words.iter().map(|it| literal(it)).collect());
            main.extend(words.map(|words: Value| (key.to_owned(), words)));
        }
        if let Some(run) = &self.run {
            if run.len() > SCRIPT_BYTES_MAX {
                let size = run.len();
                return Err(format!(
                    "`run` is {size} bytes, over the limit of 100 KiB; move the code into the image"
                ));
            }
            let command = ["/bin/sh", "-c", &script::wrapper(), "sh", task.name, "strict", "send"];
            main.insert("command".to_owned(), json!(command.map(literal)));
            main.insert("args".to_owned(), json!(["-c", literal(run)]));
        }
        let amounts = [
            ("requests", "cpu", &self.cpu),
            ("requests", "memory", &self.memory),
            ("limits", "memory", &self.memory),
        ];
        for (bound, resource, amount) in amounts {
            if let Some(amount) = given(amount.as_deref()) {
                field(field(main, "resources")?, bound)?.insert(resource.to_owned(), json!(amount));
            }
        }
        // The template's own variables take precedence, and may refer to those before them.
        let env = list(main, "env")?;
        let own = std::mem::take(env);
        let is_free = |name: &str| !own.iter().any(|variable| variable["name"] == name);
        let of_task = task.env.iter().filter(|(name, _)| is_free(name));
        env.extend(of_task.map(|(name, value)| task.variable(name, value)));
        env.extend(own);
        Ok(())
    }
}

impl Task<'_> {
    fn labels(&self) -> BTreeMap<String, String> {
        let labels = [(CLUSTER_LABEL, self.cluster), (JOB_LABEL, self.name)];
        labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn variable(&self, name: &str, value: &str) -> Value {
        if self.secret_variables.iter().any(|secret| secret == name) {
            json!({"name": name, "valueFrom": {"secretKeyRef": {"name": self.name, "key": name}}})
        } else {
            json!({"name": name, "value": literal(value)})
        }
    }

    /// Builds the Secret, which Kubernetes deletes with the Job. `None` if the task needs none.
    pub(super) fn secret(&self, job_uid: &str) -> Option<Value> {
        self.secret_variables.first()?;
        let secrets = self.env.iter().filter(|(name, _)| self.secret_variables.contains(name));
        let encoded = secrets.map(|(name, value)| (name, BASE64_STANDARD.encode(value)));
        let owner =
            json!({"apiVersion": "batch/v1", "kind": "Job", "name": self.name, "uid": job_uid});
        Some(json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": self.name, "labels": self.labels(), "ownerReferences": [owner]},
            "immutable": true,
            "data": encoded.collect::<BTreeMap<_, _>>(),
        }))
    }
}

/// Treats an empty string as absent, so that a template can leave a field unset.
pub(super) fn given(text: Option<&str>) -> Option<&str> {
    text.filter(|text| !text.is_empty())
}

/// Escapes text from the kubelet, which expands `$(NAME)` and turns `$$` into `$`.
fn literal(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, char) in text.char_indices() {
        if char == '$' && text[at + 1..].starts_with(['$', '(']) {
            escaped.push('$');
        }
        escaped.push(char);
    }
    escaped
}

fn mapping<'v>(value: &'v mut Value, name: &str) -> Result<&'v mut Map<String, Value>, String> {
    if value.is_null() {
        *value = json!({});
    }
    value
        .as_object_mut()
        .ok_or_else(|| format!("expected a mapping in `{name}` of the pod template"))
}

/// Returns the mapping under `key`, and creates it if necessary.
fn field<'v>(
    parent: &'v mut Map<String, Value>,
    key: &str,
) -> Result<&'v mut Map<String, Value>, String> {
    mapping(parent.entry(key).or_insert(Value::Null), key)
}

/// Returns the list under `key`, and creates it if necessary.
fn list<'v>(parent: &'v mut Map<String, Value>, key: &str) -> Result<&'v mut Vec<Value>, String> {
    let value = parent.entry(key).or_insert(Value::Null);
    if value.is_null() {
        *value = json!([]);
    }
    value.as_array_mut().ok_or_else(|| format!("expected a list in `{key}` of the pod template"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(params: Value, env: &[(&str, &str)]) -> (Result<Value, String>, Option<Value>) {
        let env: BTreeMap<_, _> =
            env.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let secrets = env.iter().filter(|(_, value)| value.contains("hunter2"));
        let secret_variables: &Vec<_> = &secrets.map(|(name, _)| name.clone()).collect();
        let task = Task { name: "j", cluster: "c", env: &env, secret_variables };
        (serde_json::from_value::<Params>(params).unwrap().job(&task), task.secret("uid"))
    }

    #[test]
    fn short_fields_apply_to_the_first_container_of_the_template() {
        let first = json!({"name": "app", "image": "old", "env": [{"name": "A", "value": "$(B)"}]});
        let pod = json!({
            "metadata": {"labels": {"team": "x", JOB_LABEL: "other"}},
            "spec": {"containers": [first, {"name": "second"}], "nodeSelector": {"a": "1"}},
        });
        let params =
            json!({"pod": pod, "image": "new", "memory": "1Gi", "node_selector": {"b": "2"}});
        let (job, secret) = build(params, &[("A", "task"), ("B", "b")]);
        let app = json!({
            "name": "app",
            "image": "new",
            "resources": {"requests": {"memory": "1Gi"}, "limits": {"memory": "1Gi"}},
            "env": [{"name": "B", "value": "b"}, {"name": "A", "value": "$(B)"}],
        });
        let expected = json!({
            "metadata": {"labels": {"team": "x", JOB_LABEL: "j", CLUSTER_LABEL: "c"}},
            "spec": {
                "containers": [app, {"name": "second"}],
                "nodeSelector": {"a": "1", "b": "2"},
                "restartPolicy": "Never",
            },
        });
        assert_eq!((&job.unwrap()["spec"]["template"], secret), (&expected, None));
    }

    #[test]
    fn secret_values_are_only_in_the_secret() {
        let (job, secret) = build(json!({"image": "a"}), &[("URL", "db://u:hunter2@h")]);
        assert!(!job.unwrap().to_string().contains("hunter2"));
        assert_eq!(secret.unwrap()["data"]["URL"], BASE64_STANDARD.encode("db://u:hunter2@h"));
    }

    #[test]
    fn escapes_only_the_dollars_that_the_kubelet_would_change() {
        let cases =
            [("$A ${B} $", "$A ${B} $"), ("$(A)", "$$(A)"), ("$$", "$$$"), ("$$(", "$$$$(")];
        for (text, escaped) in cases {
            assert_eq!(literal(text), escaped);
        }
    }

    #[test]
    fn wrong_types_in_the_template_are_errors() {
        for spec in [json!({"containers": {}}), json!({"containers": [{"env": {"A": "1"}}]})] {
            let (job, _) = build(json!({"pod": {"spec": spec}}), &[]);
            assert!(job.unwrap_err().starts_with("expected a list"));
        }
    }
}
