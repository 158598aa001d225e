# shellcheck shell=bash
# Tells the tests where `.ci/install` puts their tools. Source this file from the repository root.

export QUORATE_CI_TOOLS
QUORATE_CI_TOOLS=$(realpath -m "${QUORATE_CI_TOOLS:-${QUORATE_CI_CACHE:-target}/tools}")
export PYTHONPATH=$QUORATE_CI_TOOLS/python
export QUORATE_TEST_AIRFLOW=${QUORATE_TEST_AIRFLOW-$QUORATE_CI_TOOLS/airflow/bin/python}
export QUORATE_TEST_AIRFLOW_MIDDLE=${QUORATE_TEST_AIRFLOW_MIDDLE-$QUORATE_CI_TOOLS/airflow-middle/bin/python}
export QUORATE_TEST_AIRFLOW_OLDEST=${QUORATE_TEST_AIRFLOW_OLDEST-$QUORATE_CI_TOOLS/airflow-oldest/bin/python}
export QUORATE_TEST_DBT=${QUORATE_TEST_DBT-$QUORATE_CI_TOOLS/dbt/bin/dbt}
export QUORATE_TEST_DATA_PYTHON=${QUORATE_TEST_DATA_PYTHON-$QUORATE_CI_TOOLS/data/bin/python}
export QUORATE_TEST_DSCTL=${QUORATE_TEST_DSCTL-$QUORATE_CI_TOOLS/dsctl/bin/dsctl}
export QUORATE_TEST_KUBERNETES_BIN=${QUORATE_TEST_KUBERNETES_BIN-$QUORATE_CI_TOOLS/kubernetes/bin}
export QUORATE_TEST_MYSQLD=${QUORATE_TEST_MYSQLD-$QUORATE_CI_TOOLS/mysql/bin/mysqld}
export QUORATE_TEST_POSTGRES_10=${QUORATE_TEST_POSTGRES_10-$QUORATE_CI_TOOLS/postgres-10}
export QUORATE_TEST_PYDS=${QUORATE_TEST_PYDS-$QUORATE_CI_TOOLS/pyds/bin/python}
export QUORATE_TEST_QEMU=${QUORATE_TEST_QEMU-$QUORATE_CI_TOOLS/qemu/bin/qemu-execve-aarch64}
export QUORATE_TEST_SPARK_HOME=${QUORATE_TEST_SPARK_HOME-$QUORATE_CI_TOOLS/spark/pyspark}
export QUORATE_TEST_UV=${QUORATE_TEST_UV-$QUORATE_CI_TOOLS/uv/bin/uv}
# For the programs that the machine lacks.
PATH=$PATH:$QUORATE_CI_TOOLS/bin:$QUORATE_CI_TOOLS/nodejs/bin

# A version manager's `python3` is a script that takes ten times as long to start as Python itself.
if [ "$(head -c 2 "$(command -v python3)" 2>/dev/null)" = '#!' ]; then
    PATH=$(python3 -c 'import os, sys; print(os.path.dirname(sys.executable))'):$PATH
fi
