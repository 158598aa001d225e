name: block-scalars
params: {day: x}
tasks:
  - id: leading-blank
    run: |

      echo one
      echo ${{ params.dya }}
      echo ${{ params. }}
  - id: folded
    run: >
      echo one
      ${{ params. }}
  - id: indented
    run: |2-
        echo ${{ params.dya }}

      echo ${{ 1 + }}
  - id: quoted
    run: "echo one
      ${{ params.dya }}"
