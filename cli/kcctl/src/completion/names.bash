
# `_kcctl_offer SOURCE PATTERN`: after a command that matches PATTERN, offer the names that `kcctl SOURCE` prints.
_kcctl_sources=()
_kcctl_patterns=()
_kcctl_offer() {
    _kcctl_sources+=("$1")
    _kcctl_patterns+=(" $2 ")
}

# Completes names where a command takes them, and leaves everything else to the function that clap generated.
_kcctl_names() {
    local current="${COMP_WORDS[COMP_CWORD]}" previous="${COMP_WORDS[COMP_CWORD - 1]}"
    local line=" ${COMP_WORDS[*]:1:COMP_CWORD-1} " source= index
    case "$previous" in
        --context) source=context-name-completions ;;
        --sink) source=connector-name-completions ;;
        -[ofstrn] | --*) ;;
        *)
            for index in "${!_kcctl_patterns[@]}"; do
                if [[ $line =~ ${_kcctl_patterns[index]} ]]; then
                    source=${_kcctl_sources[index]}
                    break
                fi
            done
            ;;
    esac
    if [[ -n $source && $current != -* ]]; then
        local name quoted names=()
        read -ra names < <(kcctl --quiet --timeout 2s "$source" 2>/dev/null)
        COMPREPLY=()
        for name in "${names[@]}"; do
            # Not `compgen -W`: that would run what a name says.
            printf -v quoted %q "$name"
            if [[ $quoted == "$current"* || $name == "$current"* ]]; then
                COMPREPLY+=("$quoted")
            fi
        done
    else
        _kcctl "$@"
    fi
}
complete -F _kcctl_names -o bashdefault -o default kcctl
