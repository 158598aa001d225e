"""Load the changed orders with dlt and ConnectorX, and print the seconds without the imports.

The arguments are the server's URL, the format in which dlt loads, and a folder for its state.
"""

import os
import sys
import time

import dlt  # type: ignore[import-not-found]
from dlt.sources.sql_database import sql_table  # type: ignore[import-not-found]

url, file_format, folder = sys.argv[1:]
os.environ["RUNTIME__DLTHUB_TELEMETRY"] = "false"
# dlt demands a password, which this server ignores.
os.environ["DESTINATION__POSTGRES__CREDENTIALS__PASSWORD"] = "unused"
began = time.monotonic()
orders = sql_table(
    f"{url}/postgres".replace("postgresql:", "postgresql+psycopg2:"),
    "orders",
    incremental=dlt.sources.incremental("placed", primary_key=()),
    backend="connectorx",
    backend_kwargs={"conn": f"{url}/postgres"},
)
target = dlt.destinations.postgres(f"{url}/target")
pipeline = dlt.pipeline(file_format, folder, destination=target, dataset_name=f"by_{file_format}")
pipeline.run(orders, write_disposition="merge", primary_key="id", loader_file_format=file_format)
print(time.monotonic() - began)
