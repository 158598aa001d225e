run: echo hi
