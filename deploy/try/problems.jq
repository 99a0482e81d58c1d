# Lists why the pods of a list do not start, as [{text, fatal}]. Waiting cannot solve a fatal problem.
# Only images with the tag $tag count, since the pods of an earlier run are about to be replaced.
[.items[].status
    | (.conditions[]? | select(.reason == "Unschedulable") | {text: "a pod cannot be scheduled yet: \(.message)"}),
      (.containerStatuses[]? | select(.image | endswith(":" + $tag)) | (.state.waiting.reason // "") as $reason
        | if $reason == "ErrImageNeverPull" then
            # `minikube image load` exits with 0 when it fails.
            {text: "a Kubernetes node lacks \(.image)", fatal: true}
          elif $reason | test("ImagePull") then
            {text: ("cannot pull \(.image): the Kubernetes nodes must reach and trust that registry,"
                + " and a private one needs image.pullSecrets in VALUES")}
          elif $reason | test("Err|BackOff") then {text: "a pod reports \($reason)"}
          else empty end)]
| unique
