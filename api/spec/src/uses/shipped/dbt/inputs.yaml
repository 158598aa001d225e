kind: template
description: Run a dbt command
inputs:
  command:
    type: string
    default: build
    description: The command, such as run, test or "source freshness".
    pattern: "[a-z-]+( [a-z-]+)?"
  project_dir: {type: string, required: false, description: The folder of dbt_project.yml.}
  profiles_dir: {type: string, required: false, description: The folder of profiles.yml.}
  target: {type: string, required: false, description: The target in the profile.}
  select: {type: list, default: ["*"], description: Selectors of the nodes to include.}
  exclude: {type: list, required: false, description: Selectors of the nodes to leave out.}
  vars: {type: map, required: false, description: Project variables.}
  full_refresh: {type: bool, default: false, description: Rebuild incremental models.}
  threads: {type: int, required: false, description: The number of threads., min: 1}
  allow_empty: {type: bool, default: false, description: Succeed if there is no node or test to run.}
  interpret: {type: bool, default: false, description: Let dbt render Jinja in `vars`.}
  install_packages: {type: bool, default: true, description: Run `dbt deps` if no package is installed.}
  retry_failed: {type: bool, default: false, description: A retry runs only the failed and skipped nodes.}
  args: {type: list, required: false, description: More arguments for dbt.}
