
# `_kcctl_offer SOURCE PATTERN`: after a command that matches PATTERN, offer the names that `kcctl SOURCE` prints.
_kcctl_sources=()
_kcctl_patterns=()
_kcctl_offer() {
    _kcctl_sources+=("$1")
    _kcctl_patterns+=(" $2 ")
}

# Completes names where a command takes them, and leaves everything else to the function that clap generated.
_kcctl_names() {
    local current="${words[CURRENT]}" previous="${words[CURRENT-1]}"
    local line=" ${words[2,CURRENT-1]} " source= index
    case "$previous" in
        --context) source=context-name-completions ;;
        --sink) source=connector-name-completions ;;
        -[ofstrn]|--*) ;;
        *)
            for index in {1..${#_kcctl_patterns}}; do
                if [[ $line =~ ${_kcctl_patterns[index]} ]]; then
                    source=${_kcctl_sources[index]}
                    break
                fi
            done
            ;;
    esac
    if [[ -n $source && $current != -* ]]; then
        compadd -- ${=$(kcctl --quiet --timeout 2s $source 2>/dev/null)}
    else
        _kcctl "$@"
    fi
}
compdef _kcctl_names kcctl
