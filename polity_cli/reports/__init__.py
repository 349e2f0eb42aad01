"""The agent's side of a node's report (`wire/report.py`): what its runs tell, and what it inspects."""
