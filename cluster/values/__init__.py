"""The values that all other layers share: tasks, options, record formats, settings, errors and views."""
