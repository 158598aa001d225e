"""Tests of `quorate airflow`, with real Airflow as the oracle."""
