//! Chooses between pip and uv on a worker that has uv.
//!
//! Each ignores the other's settings, and they search several indexes in different ways. The wrong
//! one would take a public package that has the name of a private one. So the tool whose settings
//! name the index installs. If both have settings, pip must not lose a source of uv, except a
//! main index of the machine that its own main index replaces. No constraint is ever dropped: uv
//! can be given those of pip, but only uv can follow its own.

use std::io;
use std::path::Path;
use std::process::Command;

use super::key::NamedIndexes;
use super::pip_settings::{self, Pip};
use super::source::{self, Scope};
use super::uv_settings::Uv;
use super::{Spec, lock, log_line};

/// A command of a build, with its name.
pub(super) type Step = (&'static str, Command);

/// Returns the command that installs the requirements into `venv`, which exists.
pub(super) fn choose(
    uv: &str,
    python: Option<&str>,
    venv: &Path,
    spec: &Spec,
    named: NamedIndexes,
) -> io::Result<Step> {
    let (env, own_python) = (source::environment(), venv.join("bin/python"));
    let mut with_uv = Command::new(uv);
    with_uv.args(["pip", "install", "--python"]).arg(&own_python).args(["-r", &spec.requirements]);
    let in_requirements = named.has_both().then_some(Scope::Project);
    let place = pip_settings::scope_of(&pip_settings::SOURCES, spec, &env);
    let own = Uv::read(spec, &env);
    let is_for_pip = named.has_both() || pip_settings::may_matter(spec, &env);
    let is_overruled = own.main_index > place.max(in_requirements);
    if !is_for_pip || is_overruled && !pip_settings::may_have_rules(spec, &env) {
        return Ok(("uv pip install", with_uv));
    }
    let pip = Pip::ask(python.map_or(own_python.as_path(), Path::new), venv, spec)?;
    with_uv.envs(pip.rules.iter().filter(|(name, _)| !env.contains_key(*name)));
    if is_overruled {
        return Ok(("uv pip install", with_uv));
    }
    let has_sources = pip.index.is_some() || !pip.more_sources.is_empty();
    let scope = has_sources.then(|| place.unwrap_or(Scope::System)).max(in_requirements);
    let missed = own.sources.iter().filter(|it| !pip.searches(&it.1)).map(|it| it.0).max();
    // A team that gives uv the same sources has chosen uv's order among them.
    let is_mirrored = has_sources
        && !named.has_main
        && missed.is_none()
        && pip.index.iter().chain(&pip.more_sources).all(|address| own.searches(address));
    let has_main = named.has_main || pip.index.is_some() || pip.searches("no-index");
    let has_more = own.added.iter().any(|address| !pip.searches(address))
        || missed.is_some() && (!has_main || missed >= scope.min(Some(Scope::Project)));
    let needs_uv = own.has_rules || is_mirrored || has_more;
    if (scope.is_some() || !pip.rules.is_empty()) && scope >= own.scope && !needs_uv {
        log_line("quorate: installing with pip, because uv would ignore its settings");
        if missed.is_some() {
            log_line("quorate: pip's main index replaces the one in this machine's uv.toml");
        }
        return with_pip(&[&pip.program], venv, spec);
    }
    let (links, indexes): (Vec<&str>, Vec<&str>) = (pip.more_sources.iter().map(String::as_str))
        .filter(|address| !own.searches(address))
        .partition(|address| pip.links.iter().any(|link| link == address));
    // Both tools merge links with their indexes in the same way.
    if !links.is_empty() {
        let own = env.get("UV_FIND_LINKS").filter(|it| !it.is_empty()).map(String::as_str);
        with_uv.env("UV_FIND_LINKS", Vec::from_iter(own.into_iter().chain(links)).join(","));
    }
    if !indexes.is_empty() {
        return Err(io::Error::other(
            "pip's settings name sources that uv lacks, and uv's settings name sources or \
             constraints that pip would ignore; name all sources for one tool",
        ));
    }
    // Only uv can follow its own additions, but it must not fall back to the public index.
    if let Some(index) = pip.index.filter(|_| !named.has_main && own.main_index < scope) {
        log_line("quorate: installing with uv, which gets pip's main index as its default");
        // `UV_DEFAULT_INDEX` would also replace an index that the project declares as its default.
        let is_declared = own.main_index == Some(Scope::Project);
        with_uv.env(if is_declared { "UV_INDEX_URL" } else { "UV_DEFAULT_INDEX" }, index);
    }
    Ok(("uv pip install", with_uv))
}

/// `pip` has the arguments with which Python runs pip.
pub(super) fn with_pip(pip: &[&str], venv: &Path, spec: &Spec) -> io::Result<Step> {
    let mut command = Command::new(venv.join("bin/python"));
    // `-I` keeps project files and PYTHONPATH from shadowing modules or packages.
    command.arg("-Iu").args(pip).args(["install", "--disable-pip-version-check", "--no-input"]);
    command.env("PIP_USER", "0");
    let file = spec.root.join(&spec.requirements);
    if file.ends_with(lock::PROJECT) {
        // The empty file lets pip accept a project without dependencies.
        command.args(["-r", "/dev/null", "--"]).args(dependencies(&file)?);
    } else {
        command.args(["-r", &spec.requirements]);
    }
    Ok(("pip install", command))
}

/// Lists the dependencies in a `pyproject.toml`, or the project itself if its build computes them.
fn dependencies(file: &Path) -> io::Result<Vec<String>> {
    let table: toml::Table = source::text_of(file).parse().map_err(io::Error::other)?;
    let list = |key: &str| -> Vec<String> {
        let items = table.get("project").and_then(|project| project.get(key)?.as_array());
        items.into_iter().flatten().filter_map(toml::Value::as_str).map(str::to_owned).collect()
    };
    if !table.contains_key("project") || list("dynamic").iter().any(|it| it == "dependencies") {
        return Ok(vec![file.with_file_name("").display().to_string()]);
    }
    Ok(list("dependencies"))
}
