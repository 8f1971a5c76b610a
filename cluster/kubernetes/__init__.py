"""The *updater*, which replaces the outdated pods of the voters' StatefulSet without losing the quorum.

The StatefulSet has the update strategy `OnDelete`, so Kubernetes itself replaces no pod. `rollout.py` decides which pods
may go, `api.py` talks to Kubernetes, and `updater.py` joins the two. docs/decisions/0037 gives the reasons.
"""
