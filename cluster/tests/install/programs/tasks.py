import time
from pathlib import Path

from huey import SqliteHuey

huey = SqliteHuey(filename=Path.home() / "jobs.db")


@huey.task()
def job():
    print("job started")
    time.sleep(5)
    print("job finished")
