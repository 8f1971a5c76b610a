"""A Django project that counts words in a task.

Run these commands in this directory:

    export DJANGO_SETTINGS_MODULE=reports.settings
    quorate up --dir ./here --handlers quorate.django_tasks
    export QUORATE_API=127.0.0.1:21002                  # use the address that `quorate up` printed
    python manage.py runserver &
    curl -d "text=to be or to" localhost:8000/reports   # {"id": "1-1a2b18aa20c-9d7efda5958abf6f3074c098"}
    curl localhost:8000/reports/ID                      # the status and the word counts
"""

import os
import sys

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "reports.settings")
    execute_from_command_line(sys.argv)
