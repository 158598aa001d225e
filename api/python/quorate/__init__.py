"""Write Quorate workflows in Python."""
