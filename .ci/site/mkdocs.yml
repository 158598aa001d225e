# Build with scripts/site, which adds the navigation from docs/index.md.
site_name: Quorate
use_directory_urls: false
not_in_nav: /repository/

theme:
  name: material
  font: false # The site loads nothing from other hosts.
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
  features: [content.code.copy, navigation.footer, navigation.tabs, search.highlight]
extra_css: [style.css]
extra_javascript: [search.js]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

markdown_extensions:
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

plugins:
  - search:
      separator: '[\s\-,.:;!=\[\]()"/]+'
      # With the default boost, one word in a heading outranks a whole pasted message.
      fields: {title: {boost: 2}}
  - redirects:
      redirect_maps:
        access.md: secure/access.md
        api-reference.md: reference/api-reference.md
        architecture.md: internals/architecture.md
        benchmarks.md: internals/benchmarks.md
        bulk-actions.md: guides/dates.md#bulk-actions
        cli.md: reference/cli.md
        concepts.md: start/concepts.md
        configuration.md: reference/configuration.md
        console.md: guides/console.md
        containers.md: tasks/containers.md
        deploying-a-cluster.md: operate/cluster.md
        deploying.md: guides/deploying.md
        editor.md: guides/console.md#edit-a-workflow
        expressions.md: reference/expressions.md
        files.md: reference/files.md
        guarantees.md: reference/guarantees.md
        guides/backfill.md: guides/dates.md#backfill
        guides/bulk-actions.md: guides/dates.md#bulk-actions
        guides/editor.md: guides/console.md#edit-a-workflow
        guides/fair-shares.md: guides/namespaces.md#set-weights-and-quotas
        guides/repair.md: guides/dates.md#repair-dates
        guides/runs.md: guides/dates.md#control-a-run
        guides/scheduling-rules.md: reference/scheduling-rules.md
        http.md: tasks/http.md
        installing.md: start/installing.md
        isolation.md: secure/isolation.md
        kubernetes.md: tasks/kubernetes.md
        limits.md: reference/limits.md
        migrate/airflow-dates.md: migrate/airflow.md#schedules-and-dates
        migrate/airflow-settings.md: migrate/airflow.md#variables-connections-and-pools
        migrate/airflow-support.md: reference/airflow.md
        migrate/cut-over.md: migrate/dolphinscheduler.md#cut-over
        migrate/dolphinscheduler-api.md: reference/dolphinscheduler-api.md
        migrate/dolphinscheduler-sql.md: reference/dolphinscheduler.md#sql-tasks
        migrate/dolphinscheduler-tasks.md: reference/dolphinscheduler.md#task-types
        migrating.md: migrate/index.md
        monitoring.md: operate/monitoring.md
        notifications.md: guides/notifications.md
        operate/copies.md: operate/disks.md#check-the-copies
        operate/upgrading-from-0.1.md: operate/upgrading.md#upgrade-from-an-older-release
        operations.md: operate/nodes.md
        projects.md: guides/projects.md
        proxy.md: operate/proxy.md
        reference/editions.md: operate/upgrading.md#move-your-files
        remote-jobs.md: tasks/remote-jobs.md
        rest-api.md: guides/rest-api.md
        retention.md: operate/retention.md
        safeguards.md: secure/safeguards.md
        schedules.md: guides/schedules.md
        secure/shared-workers.md: guides/namespaces.md#share-or-reserve-workers
        security.md: secure/threat-model.md
        spark.md: tasks/spark.md
        sql.md: tasks/sql.md
        ssh.md: tasks/ssh.md
        start/first-cluster.md: start/first-workflow.md
        tasks.md: tasks/index.md
        tasks/approvals.md: tasks/control.md#approvals
        tasks/noop.md: tasks/control.md#no-op-tasks
        tasks/switch.md: tasks/control.md#switches
        templates.md: tasks/templates.md
        testing.md: internals/testing.md
        tls.md: secure/tls.md
        tracing.md: operate/tracing.md
        tutorial.md: start/first-workflow.md
        upgrading.md: operate/upgrading.md
        workflow-reference.md: reference/workflow-reference.md
        workflows.md: guides/workflows.md
        zh/cut-over.md: zh/dolphinscheduler.md#切换
