name: tab
tasks:
	- id: a
