"""Reads recent runs from Airflow's REST API. Only the CLI runs this package, on the client.

`site` makes the requests and hides the differences between Airflow 2 and 3. `convert` turns the
answers into the requests that `src/cli/commands/airflow/past.rs` sends to the cluster.
"""
