"""Status reports of nodes (`views.py`), and what `quorate status`, `top` and `doctor` conclude from them."""
