"""Implements the `polity service` commands that set up, change and remove a managed service.

For `add`, `admission.py` validates the definition, `plan.py` chooses the least disruptive way to apply it,
`install.py` applies it, and `outcome.py` waits for the result.
"""
