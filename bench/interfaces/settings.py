"""The settings of a Django project whose only app is this package."""

SECRET_KEY = "bench"
INSTALLED_APPS = ["django_tasks", "bench.interfaces"]
TASKS = {"default": {"BACKEND": "quorate.django_tasks.QuorateBackend"}}
