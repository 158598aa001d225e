"""Usage: offsets.py ZONES_TSV DAY

Prints the UTC offset of each zone at noon on DAY, as CSV.
"""

import csv
import sys
from datetime import datetime
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

zones, day = sys.argv[1:]
noon = datetime.fromisoformat(f"{day}T12:00")
out = csv.writer(sys.stdout, lineterminator="\n")
out.writerow(["country", "zone", "offset"])
with open(zones, encoding="utf-8") as rows:
    for country, zone in csv.reader(rows, delimiter="\t"):
        try:
            offset = noon.replace(tzinfo=ZoneInfo(zone)).strftime("%z")
        except ZoneInfoNotFoundError:
            print(f"the installed time zone rules lack {zone}", file=sys.stderr)
            offset = ""
        out.writerow([country, zone, offset])
