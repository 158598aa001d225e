# Steps in the style of Dagu and GitHub Actions, where each step follows the previous one.
name: steps-in-no-order
steps:
  - {id: extract, run: ./extract}
  - {id: load, run: ./load}
