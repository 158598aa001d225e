name: unclosed
tasks: [{id: a, run: "true"}
