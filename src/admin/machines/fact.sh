# Disks and other machines choose parts of the facts, and must not add one.
# echo would turn their backslashes into line breaks.
fact() {
	case $* in
	*[[:cntrl:]]*) printf '%s' "$*" | tr '[:cntrl:]' '?' && echo ;;
	*) printf '%s\n' "$*" ;;
	esac
}

fact "name $(uname -n)"
