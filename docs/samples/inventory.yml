# The nodes for playbook.yml. The first host runs `polity init`, and the others join its address.
# List new or reinstalled hosts after the existing nodes: otherwise the first would start a cluster of its own.
# New nodes get these names, and existing nodes keep theirs.
polity:
  hosts:
    db1: { address: 10.0.0.1 }
    db2: { address: 10.0.0.2 }
    db3: { address: 10.0.0.3 }
