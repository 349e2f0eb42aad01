# The nodes for playbook.yml. The first host runs `polity init`, and the others join its address.
# When you reinstall the first host, move it to the end: otherwise it would start a cluster of its own.
polity:
  hosts:
    db1: { address: 10.0.0.1 }
    db2: { address: 10.0.0.2 }
    db3: { address: 10.0.0.3 }
