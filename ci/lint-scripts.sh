#!/usr/bin/env bash
# Lints every shell and Python file that unlinted.txt does not list: shellcheck and ruff, and mypy for
# Python that is not a test. Lints the hosted workflows with actionlint. Reports all findings, and fails
# if there is one.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. ci/programs.sh

python_tools=(ruff==0.17.9 mypy==2.5.0)
venv=$cache/linters
if [ "$(cat "$venv/complete" 2>/dev/null)" != "${python_tools[*]}" ]; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check "${python_tools[@]}"
    printf '%s\n' "${python_tools[*]}" >"$venv/complete"
fi

shell=() python=() typed=()
files=$(git ls-files --cached --others --exclude-standard | grep -vxFf ci/unlinted.txt)
while read -r file; do
    [ -f "$file" ] || continue
    first=$(head -c 80 "$file" | tr -d '\0' | sed -n 1p)
    if [[ $file == *.sh || $first =~ ^#!/.*[/\ ](ba)?sh$ ]]; then
        shell+=("$file")
    elif [[ $file == *.py || $first =~ ^#!/.*python ]]; then
        python+=("$file")
        [[ /$file =~ /(tests|checks|compat)/ ]] || typed+=("$file")
    fi
done <<<"$files"

status=0
shellcheck --external-sources "${shell[@]}" || status=1
[ "${#python[@]}" -eq 0 ] || "$venv/bin/ruff" check --quiet --no-cache "${python[@]}" || status=1
for file in "${typed[@]}"; do
    "$venv/bin/mypy" --strict --follow-imports=silent --cache-dir="$venv/cache" "$file" || status=1
done
workflows=(.github/workflows/*)
if actionlint=$(from_path actionlint '' -version || from_conda actionlint actionlint=1.7.12); then
    "$actionlint" "${workflows[@]}" || status=1
    printf 'checked %s workflows\n' "${#workflows[@]}"
else
    ci/skip.sh workflows "actionlint is missing: put it on PATH, or install micromamba" || status=1
fi
printf 'checked %s shell files and %s Python files, %s of them with mypy\n' \
    "${#shell[@]}" "${#python[@]}" "${#typed[@]}"
exit "$status"
