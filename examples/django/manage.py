"""A Django shop whose orders are shipped by a task after they are committed.

Run these commands in this directory:

    python manage.py migrate
    quorate up --dir ./here --handlers shop.handlers
    export QUORATE_API=127.0.0.1:21002          # use the address that `quorate up` printed
    python manage.py quorate_outbox &
    python manage.py runserver &
    curl -d item=book localhost:8000/orders     # {"order": 1, "task": 129}
    curl localhost:8000/orders/1                # {"item": "book", "shipped": true}
"""

import os
import sys

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
    execute_from_command_line(sys.argv)
