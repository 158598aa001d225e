"""Runs Airflow 3 DAG files with the user's own Airflow.

On the client, `parse` loads the files and `translate` turns each DAG into a workflow. The other
modules travel in the bundle, and `host` runs one attempt of one task on a worker.
"""
