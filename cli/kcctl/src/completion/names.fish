
# Names of the cluster, where a command takes them.
function __kcctl_names
    kcctl --quiet --timeout 2s $argv[1] 2>/dev/null | string split -n ' '
end
function __kcctl_after
    string match -qr -- "^kcctl(\s.*)?\s$argv[1]\s" (commandline -cp)
end
# `_kcctl_offer SOURCE PATTERN`: after a command that matches PATTERN, offer the names that `kcctl SOURCE` prints.
function _kcctl_offer
    complete -c kcctl -f -n "__kcctl_after '$argv[2]'" -a "(__kcctl_names $argv[1])"
end
complete -c kcctl -x -l context -a "(__kcctl_names context-name-completions)"
complete -c kcctl -x -l sink -n "__kcctl_after verify" -a "(__kcctl_names connector-name-completions)"
