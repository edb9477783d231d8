# shellcheck shell=sh
# Starts and kills programs as it is told line by line, and says what is done. Once nobody can tell it anything more, it kills what still
# runs and deletes the directory. Only what it has started itself is killed, and only once.
trap '' INT HUP
cd "$1" || exit 1
awaited=
while read -r verb name; do
  case $verb in
    start)
      sh "$name.sh" < /dev/null >> "$name.log" 2>&1 &
      echo $! > "$name.pid"
      ;;
    kill)
      pid=$(cat "$name.pid") && rm "$name.pid" && kill -9 "$pid"
      wait "$pid"
      ;;
    await)
      awaited=$name
      ;;
  esac
  echo "$verb $name"
done
while [ -n "$awaited" ] && kill -0 "$awaited"; do
  sleep 1
done
for running in *.pid; do
  [ ! -e "$running" ] || kill -9 "$(cat "$running")"
done
wait
cd / && rm -rf "$1"
