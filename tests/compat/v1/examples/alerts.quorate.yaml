# Who is told of what. Channels are set once, for all workflows, and tried out:
#
#   quorate secret set SLACK_URL
#   quorate channel set ops slack url='${{ secrets.SLACK_URL }}'
#   quorate channel set night email server=smtp.example.com from=quorate@example.com to=night@example.com
#   quorate channel test ops
#
# Without `alerts` each channel is told of what it asks for by itself: all trouble, unless it was set
# with --when.
name: alerts
deadline: 30m                                     # later than that, it is late; nothing is killed
alerts:
  - {when: [failure, deadline], to: [ops, night]}
  - {when: success, to: ops}
params:
  code: {type: int, default: 0}
run: exit "$CODE"
env: {CODE: "${{ params.code }}"}
