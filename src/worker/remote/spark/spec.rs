//! The evaluated parameters of a `spark` task.

use std::collections::BTreeMap;

use quorate_runtime::protocol::mask::Masks;
use quorate_spec::spark::{self as rules, ClusterManager};
use serde_json::Value;

/// Spark properties by name.
pub(super) type Properties = BTreeMap<String, String>;

/// A checked task. It may contain secrets, so it does not implement `Debug`.
pub(super) struct Spec {
    pub(super) master: String,
    /// `None` in client mode.
    pub(super) cluster: Option<ClusterManager>,
    pub(super) class: Option<String>,
    /// The properties from `conf` and from `options`.
    pub(super) conf: Properties,
    /// The file that replaces `spark-defaults.conf`.
    pub(super) properties_file: Option<String>,
    /// The end of the command line: other options, the application and its arguments.
    pub(super) tail: Vec<String>,
    /// The value of `--proxy-user`.
    pub(super) proxy_user: Option<String>,
    pub(super) web_urls: Vec<String>,
    pub(super) web_headers: BTreeMap<String, String>,
    /// Whether a job that the cluster does not list counts as over.
    pub(super) submits_if_not_found: bool,
}

impl Spec {
    /// Reads and checks the parameters.
    pub(super) fn read(params: &Value) -> Result<Self, String> {
        let master = text(&params["master"], "master")?;
        rules::check_master(&master)?;
        let is_cluster = params["deploy_mode"] == "cluster";
        let cluster = is_cluster.then(|| rules::cluster_manager(&master)).transpose()?;
        let application = text(&params["application"], "application")?;
        rules::check_application(&application, cluster)?;
        let class = params.get("class").map(|class| text(class, "class")).transpose()?;
        if cluster == Some(ClusterManager::Standalone) && class.is_none() {
            return Err("cluster mode on a standalone cluster needs `class`".to_owned());
        }
        let options = rules::read_options(&words(params, "options")?);
        let options = options.map_err(|(_, reason)| reason)?;
        let mut conf = texts(params, "conf")?;
        conf.iter().try_for_each(|(name, value)| rules::check_property(name, value))?;
        conf.extend(options.conf);
        let proxy_user = options.words.windows(2).rfind(|pair| pair[0] == "--proxy-user");
        let proxy_user = proxy_user.map(|pair| pair[1].clone());
        let mut tail = Vec::new();
        for (key, option) in [("jars", "--jars"), ("files", "--files"), ("py_files", "--py-files")]
        {
            let paths = words(params, key)?.join(",");
            if !paths.is_empty() {
                tail.extend([option.to_owned(), paths]);
            }
        }
        tail.extend(options.words);
        tail.push(application);
        tail.extend(words(params, "args")?);
        Ok(Self {
            master,
            cluster,
            class,
            conf,
            properties_file: options.properties_file,
            tail,
            proxy_user,
            web_urls: words(params, "web_url")?,
            web_headers: texts(params, "web_headers")?,
            submits_if_not_found: params["if_not_found"] == "submit",
        })
    }

    /// The parser rejects `secrets.NAME` in a command line, but not a parameter of type secret.
    pub(super) fn check_secrets(&self, has_secret: bool, masks: &Masks) -> Result<(), String> {
        let mut hidden = self.conf.values().chain(self.web_headers.values());
        if has_secret && !hidden.any(|value| masks.is_in_text(value)) {
            return Err("a secret would be visible in a command line; pass it in `conf`".to_owned());
        }
        Ok(())
    }

    /// Refuses a value that Spark's launcher would change. Secret properties go through a file.
    pub(super) fn check_arguments(&self, masks: &Masks) -> Result<(), String> {
        let visible = self.conf.iter().filter(|(_, value)| !masks.is_in_text(value));
        let arguments = self.tail.iter().map(|word| ("an argument", word));
        let mut words = visible.map(|(name, value)| (name.as_str(), value)).chain(arguments);
        let Some((name, _)) = words.find(|(_, word)| word.contains('\r')) else { return Ok(()) };
        Err(format!("spark-submit would drop the carriage return in {name}; remove or encode it"))
    }

    /// Returns the end of the command line, from the main class on.
    pub(super) fn application(&self) -> impl Iterator<Item = String> {
        let class = self.class.iter().flat_map(|class| ["--class".to_owned(), class.clone()]);
        class.chain(self.tail.iter().cloned())
    }
}

/// A template that is a single expression keeps its type, so numbers and booleans count as text.
fn text(value: &Value, key: &str) -> Result<String, String> {
    let kind = match value {
        Value::String(text) => return Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => return Ok(value.to_string()),
        Value::Null => "null",
        Value::Array(_) => "a list",
        Value::Object(_) => "a mapping",
    };
    Err(format!("a value of `{key}` is {kind}, but must be a string"))
}

/// Reads a list. An item that evaluated to a list adds all of its items.
fn words(params: &Value, key: &str) -> Result<Vec<String>, String> {
    let items = params[key].as_array().into_iter().flatten();
    let items = items
        .flat_map(|item| item.as_array().map_or_else(|| std::slice::from_ref(item), Vec::as_slice));
    items.map(|item| text(item, key)).collect()
}

fn texts(params: &Value, key: &str) -> Result<BTreeMap<String, String>, String> {
    let entries = params[key].as_object().into_iter().flatten();
    entries.map(|(name, value)| Ok((name.clone(), text(value, key)?))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn arguments_follow_the_application() {
        let spec = Spec::read(&json!({
            "master": "yarn", "application": "a.py", "args": ["--kill", 3, ["x y", true]],
            "py_files": ["b.py", "c.zip"], "jars": [[]], "conf": {"spark.a": 1, "spark.b": "x"},
            "options": ["--queue=etl", "--conf", "spark.b=y"],
        }))
        .unwrap();
        let tail = "--py-files|b.py,c.zip|--queue|etl|a.py|--kill|3|x y|true";
        assert_eq!(spec.tail.join("|"), tail);
        assert_eq!(json!(spec.conf), json!({"spark.a": "1", "spark.b": "y"}));
    }

    #[test]
    fn evaluated_values_are_checked_again() {
        for (key, value, reason) in [
            ("master", json!("k8s://https://api:443"), "use `deploy_mode: client`"),
            ("master", json!(null), "is null"),
            ("application", json!("--version"), "must be a path"),
            ("application", json!("app.jar"), "does not upload"),
            ("options", json!(["--supervise"]), "use `retry`"),
            ("args", json!([{"a": 1}]), "is a mapping"),
        ] {
            let mut params = json!({
                "master": "spark://m:7077", "deploy_mode": "cluster",
                "application": "/app.jar", "class": "App",
            });
            assert!(Spec::read(&params).is_ok());
            params[key] = value;
            let found = Spec::read(&params).err().unwrap();
            assert!(found.contains(reason), "{found}");
        }
    }
}
