run: echo one
shel: sh
