# Sends alerts to notification channels. Create and test the channels once, for all workflows:
#
#   quorate secret set SLACK_URL
#   quorate channel set ops slack url='${{ secrets.SLACK_URL }}'
#   quorate channel set night email server=smtp.example.com from=quorate@example.com to=night@example.com
#   quorate channel test ops
#
# Without `alerts`, each channel receives the events it subscribes to: all problems by default, or
# those set with --when.
name: alerts
params:
  code: {type: int, default: 0}
env: {CODE: "${{ params.code }}"}
deadline: 30m                                     # reports the run as late; nothing is killed
alerts:
  - {when: [failure, deadline], to: [ops, night]}
  - {when: success, to: ops}
run: exit "$CODE"
