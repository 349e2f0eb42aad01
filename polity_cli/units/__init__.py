"""`polity service`: addresses, mounts and services that are on a node only while it holds their role.

A *tie* binds these *members* to a role. Start with `tie.py`, which says what systemd guarantees, and with
`term.py`, which has the order of steps.

- `add` and `remove`: `admission.py` refuses a line, `plan.py` chooses the way that stops the least,
  `layout.py` and `unit_texts.py` give the files, `install.py` acts, and `outcome.py` waits.
- The supervisor: `program.py` starts it, `supervisor.py` stands by, `term.py` holds the role, and
  `custody.py` holds the work lock. They reach the members only through `group.py`.
- The members: `monitor.py` starts and watches them, `removal.py` stops them, and `members.py` says whether
  one is still here. `upkeep.py` repeats `inspection.py`.

To add a kind of member:

- If systemd has a unit for it, add it to `UnitKind` and `kind_of` in `definition.py`, and let `unit_named` in
  `tie.py` accept its name. mypy then names each `match` that needs a case: the check of `add`, the flaws, the
  drop-in, the proof that it is gone, and its removal.
  mypy cannot name what is particular to disks, such as the need for a fence. For that, review each use of
  `is_mount`, `.mounts`, `.services`, ".mount" and ".service", also in `wire/` and `status/`.
- Otherwise follow the addresses:
    1. An option in `cli/service_options.py` and in `Line`, and a field of `Definition`. Count it in `members`
       and in `is_plain`: the standbys of a plain tie may be of a version that ignores the work lock.
    2. A keeper in `Members`, and its start in `Group`, which `custody.py` calls.
    3. Its end in `removal.py`, and in `last_resort.sh`, whose arguments come from `unit_texts.py`.
    4. Review each further use of `.addresses` and `address_keeper`. `wire/ties.py` and
       `status/judge_definitions.py` take each member with a "/" for an address.
"""
