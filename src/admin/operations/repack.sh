tree=$(mktemp -d); mkdir -m 755 "$tree/DEBIAN"; chmod 755 "$tree"
dpkg -L quorate | sed -n 's|^/||p' |
  tar -cC / --no-recursion --ignore-failed-read -T - | tar -xC "$tree"
dpkg -s quorate | grep -vE '^(Status|Conffiles|Config-Version| /)' \
  >"$tree/DEBIAN/control"
for file in /var/lib/dpkg/info/quorate.*; do
  cp -p "$file" "$tree/DEBIAN/${file##*.}"
done
rm "$tree/DEBIAN/list"
dpkg-deb -Znone -b "$tree" /run/quorate-copy.deb; rm -r "$tree"
