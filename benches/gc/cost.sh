# shellcheck shell=bash disable=SC2154 # part of gc.sh
# Collection is paused until all dead blobs are due, so that a measurement contains nothing else. Several rounds run on one node;
# the table has their medians. Polling costs more CPU time than collection: rounds that poll often measure durations, those that
# poll seldom measure CPU time.
lives=${lives:-10000 1000000} often=0.05 seldom=1
looks="$often $often $often $seldom $seldom $seldom $seldom $seldom"
[ -z "$quick" ] || lives='2000 20000' looks="$often $seldom $seldom"

rows=()
for live in $lives; do
  found "live$live" "$short" --live "$live"
  round=0
  for look in $looks; do
    round=$((round + 1))
    backlog "$look"
    delete_base=0 delete_base=$(delete_ns)
    before=$(figures)
    collect "$look"
    # shellcheck disable=SC2046 # one word per column
    set -- $(less "$before" "$(figures)")
    # The log entry of `gc resume` is not counted.
    entries=$(($1 - 1)) cpu=$(awk "BEGIN {printf \"%.1f\", $5 - ${idle##* } * $took / $idle_ms}")
    say "$live live, round $round, polled every $look s: $dead dead, $entries entries, $2 deletes, $3 lists, $4 others," \
      "$cpu ms of CPU, $took ms in all, $deleting ms of deletes; idle: $idle in $idle_ms ms"
    echo "$look $entries $2 $4 $cpu $deleting $took $(jq .ops_per_second "$work/push.json")" >>"$work/rounds$live"
  done
  # column N [LOOK]: prints the median of a column, over all rounds or over those that polled every LOOK seconds.
  column() { awk -v column="$1" -v look="${2:-}" 'look == "" || $1 == look {print $column}' "$work/rounds$live" | median; }
  # Cost of sweeping the hours in which the dead blobs were pushed.
  before=$(figures) hours=$(metric flotilla_gc_hours_swept_total)
  until [ "$("$bin/flotillactl" gc status --json --data "$data/node" | jq '[.queues[] | select(.name == "hours") | .waiting] | add')" = 0 ]; do sleep 0.5; done
  # shellcheck disable=SC2046
  set -- $(less "$before" "$(figures)")
  hours=$(($(metric flotilla_gc_hours_swept_total) - hours))
  rows+=("$live $dead $(column 2) $(column 3) $(column 4) $(column 5 $seldom) $(column 6 $often) $(column 7 $often) $3 $hours $(column 8)")
  gone
done

echo "| live | dead | log entries | delete requests | other requests | CPU (ms) | blobs/s | first object to last (ms) | resume to last (ms) | sweep: lists / hours |"
echo "|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|"
printf '%s\n' "${rows[@]}" | awk '{printf "| %d | %d | %g | %g | %g | %g | %d | %g | %g | %d / %d |\n", $1, $2, $3, $4, $5, $6, $2 * 1000 / $7, $7, $8, $9, $10}'
printf '%s\n' "${rows[@]}" | awk -v check="$check" -v quick="$quick" -v directory="$([ -z "$s3" ] && echo 1)" '
  function ratio(a, b) { return a == 0 ? (b == 0 ? 1 : 99) : b / a }
  function within(name, value) { if (value < 0.95 || value > 1.05) bad = bad name " differ\n" }
  NR == 1 { split($0, first) }
  { last = $0
    if ($3 > 0.01 * $2) bad = bad sprintf("%g log entries for %d dead blobs\n", $3, $2)
    if ($4 > 0.01 * $2) bad = bad sprintf("%g delete requests for %d dead blobs\n", $4, $2)
    # The pushes of the dead blobs are the baseline: like a collection, they need both the CPU and the disk.
    collected_per_second = $2 * 1000 / $7; pushed_per_second = $11
    speed = collected_per_second / pushed_per_second
    printf "\n%d live: blobs are collected %.1f times as fast as they were pushed", $1, speed
    if (directory && speed < (quick ? 3 : 6)) bad = bad sprintf("only %.1f times as fast as pushes\n", speed) }
  END {
    split(last, l)
    cpu = ratio(first[6], l[6])
    printf "\nratios: log entries %.3f, delete requests %.3f, CPU %.2f\n", ratio(first[3], l[3]), ratio(first[4], l[4]), cpu
    within("log entries", ratio(first[3], l[3]))
    within("delete requests", ratio(first[4], l[4]))
    if (cpu > (quick ? 3 : 1.6)) bad = bad "CPU differs\n"
    if (bad != "") { printf "LIMITS BROKEN:\n%s", bad; if (check) exit 1 }
  }'
