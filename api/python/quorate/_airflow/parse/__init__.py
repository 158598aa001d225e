"""Loads DAG files with the user's Airflow. Only the CLI runs this package, on the client.

`installation` imports Airflow with a temporary home and the options from `config`. `folder` forks a
process for each file, in which `file` loads and translates the DAGs. Meanwhile, `watch` notes their
lines and inputs, and `lookups` supplies variables and connections. `errors` explains a failure.
"""
