# shellcheck shell=bash
# The other scripts source this file first, so that --help installs and changes nothing.

wants_help() {
    local argument
    for argument; do
        case $argument in -h | --help) return 0 ;; esac
    done
    return 1
}

# Prints the comment at the top of the calling script, and exits.
show_help() {
    sed -n '1d; /^#/!q; s/^# \?//p' "$0"
    exit 0
}

# Prints the help of a Python module, and exits. Before the first installation, only the script's comment is available.
show_module_help() {
    (cd "$(dirname "$0")/.." && .venv/bin/python -B -m "$1" --help) 2>/dev/null && exit 0
    (show_help)
    echo "After scripts/setup --dev, --help lists all arguments."
    exit 0
}
